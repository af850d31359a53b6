"""The options of `drain`. Those that kubectl has are spelled as there, and take the same values."""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from informer.checks.formats import parse_duration
from informer.core.selectors import compile_label_selector

DESCRIPTION: Final = """Cordon nodes, evict their pods, and end when the machines may be switched off.
This is the only command that changes a cluster. To use a node again, run kubectl uncordon."""
EPILOG: Final = """examples:
  %(prog)s node-1 node-2 --ignore-daemonsets --timeout=10m
  %(prog)s -l pool=old --ignore-daemonsets --dry-run=server

exit codes: 0 drained, 1 not drained, 2 could not begin, 130 interrupted, 143 terminated"""

_BOOLEANS: Final = {
    **dict.fromkeys(("true", "True", "TRUE", "t", "T", "1"), True),
    **dict.fromkeys(("false", "False", "FALSE", "f", "F", "0"), False),
}
_INSTEAD: Final = {
    "--disable-eviction": "pods are always evicted, within their budgets",
    "--skip-wait-for-delete-timeout": "on an unreachable node, no pod is waited for after its grace period",
    "--delete-local-data": "use --delete-emptydir-data",
    "--chunk-size": "lists are always read in pages",
    "--request-timeout": "--timeout bounds the whole drain",
    **dict.fromkeys(("-n", "--namespace"), "a drain takes the pods of all namespaces"),
    **dict.fromkeys(
        (
            "-s",
            "--server",
            "--token",
            "--user",
            "--cluster",
            "--as",
            "--as-group",
            "--as-uid",
            "--username",
            "--password",
        ),
        "put it into a kubeconfig, and name that with --kubeconfig",
    ),
}


def add_options(drain: argparse.ArgumentParser) -> None:
    """Add the options to the parser of the command."""

    def switch(flag: str, text: str, *, default: bool = False, values: Mapping[str, bool] = _BOOLEANS) -> None:
        # kubectl takes `--force=false`, but never the next word, which argparse would.
        name = drain.add_argument(flag, action="store_true", default=default, help=text).dest
        for word, value in values.items():
            drain.add_argument(f"{flag}={word}", dest=name, action="store_const", const=value, help=argparse.SUPPRESS)

    drain.add_argument("nodes", nargs="*", metavar="NODE", help="nodes that share a budget are emptied in this order")
    drain.add_argument("-l", "--selector", metavar="LABELS", help="drain the nodes with these labels")
    drain.add_argument("--timeout", type=_duration, default=0, metavar="TIME", help="such as 10m (default: no limit)")
    switch("--force", "also evict pods without a controller; nothing creates them again")
    switch("--delete-emptydir-data", "also evict pods with an emptyDir volume; its data is lost")
    switch("--ignore-daemonsets", "go on although the node has pods of DaemonSets; they stay")
    drain.add_argument("--pod-selector", type=_selector, default="", metavar="LABELS", help="evict only these pods")
    drain.add_argument(
        "--grace-period",
        type=int,
        default=-1,
        metavar="N",
        help="seconds for each pod to end; negative for its own, and 0 counts as 1",
    )
    switch(
        "--dry-run",
        "change nothing, and say what would happen; takes =none, and =client or =server, which both ask the server",
        values={**_BOOLEANS, "none": False, "client": True, "server": True},
    )
    drain.add_argument(
        "--last", type=_selector, default="", metavar="LABELS", help="evict these pods when the others are gone"
    )
    switch("--wait-for-volumes", "wait until volumes are detached (default); =false does not", default=True)
    drain.add_argument(
        "--volume-timeout", type=_duration, default=120, metavar="TIME", help="for that; 0 for no limit (default: 2m)"
    )
    drain.add_argument("-o", "--output", choices=("text", "json"), default="text")
    drain.add_argument("--kubeconfig", metavar="FILE", help="default: KUBECONFIG, ~/.kube/config, or the pod's account")
    drain.add_argument("--context", help="of the kubeconfig; default: its current one")
    drain.add_argument("-v", "--verbose", action="store_true", help="also show the library's own log on stderr")


def mistake(options: argparse.Namespace, rest: list[str]) -> str:
    """Add the names that argparse has left over to `options.nodes`, and return what is wrong; empty if nothing is."""
    for word in rest:
        if word.startswith("-") and word != "--":
            flag = word.partition("=")[0] if word.startswith("--") else word[:2]  # its value may be a secret
            return f"drain does not take {flag}" + (f": {_INSTEAD[flag]}" if flag in _INSTEAD else "")
    words = [word for word in (*options.nodes, *rest) if word != "--"]
    if options.verbose and any(word.isdecimal() for word in words):
        return "-v takes no level"
    options.nodes = [_node(word) for word in words]
    if bool(words) == (options.selector is not None):
        return "drain needs either the names of nodes, or -l with their labels"
    if options.selector is not None:
        if not options.selector.strip():
            return "-l is empty, and would select every node"
        try:
            _selector(options.selector)
        except argparse.ArgumentTypeError as error:
            return f"argument -l: {error}"
    return ""


def _node(word: str) -> str:
    """Take `node/NAME` too, as `kubectl get nodes -o name` prints it."""
    kind, slash, name = word.partition("/")
    return name if slash and kind in ("node", "nodes", "no") else word


def _duration(text: str) -> float:
    with suppress(ValueError):
        if (nanoseconds := parse_duration(text)) >= 0:
            return nanoseconds / 1e9
    raise argparse.ArgumentTypeError(f"it must be a duration such as 90s or 10m, or 0 for no limit, not {text!r}")


def _selector(text: str) -> str:
    try:
        compile_label_selector(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text
