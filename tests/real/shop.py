"""The objects that an operator makes for a shop, before and after it moves here."""

from collections.abc import Mapping
from typing import Any

from informer import Resource

DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")
SERVICES = Resource("", "v1", "services", kind="Service")


def shop(name: str = "shop", **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"port": 80, "env": {"DEBUG": "1", "THEME": "dark"}, **spec}}


def deployment(owner: Mapping[str, Any]) -> dict[str, Any]:
    name, spec = owner["metadata"]["name"], owner["spec"]
    container = {
        "name": "web",
        "image": "example.test/web:1",
        "ports": [{"name": "http", "containerPort": spec["port"]}],
        "env": [{"name": key, "value": value} for key, value in sorted(spec["env"].items())],
    }
    template = {"metadata": {"labels": {"app": name}}, "spec": {**spec.get("pod", {}), "containers": [container]}}
    replicas = {"replicas": spec["replicas"]} if "replicas" in spec else {}
    return {
        "metadata": {"name": name},
        "spec": {**replicas, "selector": {"matchLabels": {"app": name}}, "template": template},
    }


def service(owner: Mapping[str, Any]) -> dict[str, Any]:
    name, port = owner["metadata"]["name"], owner["spec"]["port"]
    return {"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"name": "http", "port": port}]}}


def container(found: Mapping[str, Any]) -> dict[str, Any]:
    return found["spec"]["template"]["spec"]["containers"][0]
