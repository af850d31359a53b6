from contextlib import suppress

from prometheus_client import CollectorRegistry, start_http_server


def serve_metrics(ports: range = range(9200, 9208)) -> CollectorRegistry:
    registry = CollectorRegistry()
    for port in ports:
        with suppress(OSError):  # another worker has this port
            start_http_server(port, registry=registry)
            return registry
    raise OSError(f"no port in {ports} is free for metrics")
