from informer import KubeObject, Lister, NotFollowedError


def reference_problem(
    config_maps: Lister[KubeObject], namespace: str, name: str
) -> str | None:
    try:
        config_map = config_maps.get(name, None, namespace=namespace)
    except NotFollowedError:
        return f"the namespace {namespace} is not watched"
    return f"{namespace}/{name} does not exist" if config_map is None else None
