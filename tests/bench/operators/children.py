"""The objects that both operators apply for a Website, by scene: API version, kind, plural and body of each."""


def config_map(name, domain):
    return [("v1", "ConfigMap", "configmaps", {"metadata": {"name": name}, "data": {"domain": domain}})]


def workload(name, domain):
    labels = {"app.kubernetes.io/name": "website", "app.kubernetes.io/instance": name}
    container = {
        "name": "web",
        "image": "nginx:1.27",
        "env": [{"name": "DOMAIN", "value": domain}],
        "ports": [{"name": "http", "containerPort": 8080}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
        "readinessProbe": {"httpGet": {"path": "/", "port": "http"}},
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    deployment = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
    # Headless, since the test server has few addresses for Services.
    service = {"clusterIP": "None", "selector": labels, "ports": [{"name": "http", "port": 80, "targetPort": "http"}]}
    return [
        ("apps/v1", "Deployment", "deployments", {"metadata": {"name": name, "labels": labels}, "spec": deployment}),
        ("v1", "Service", "services", {"metadata": {"name": name, "labels": labels}, "spec": service}),
    ]


SCENES = {"config-map": config_map, "workload": workload}
