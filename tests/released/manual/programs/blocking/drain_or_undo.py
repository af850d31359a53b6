import logging

from eviction.blocking import drain, uncordon
from informer import blocking

log = logging.getLogger(__name__)


def drain_or_undo(client: blocking.Client, nodes: list[str]) -> None:
    cordoned: list[str] = []
    try:
        drain(client, nodes, timeout=600, on_cordon=cordoned.append)
    except BaseException:  # includes Ctrl-C
        for node in cordoned:
            try:
                uncordon(client, node)
            except Exception:
                log.exception("%s may still be cordoned", node)
        raise
