"""The options of `drain`. Those that kubectl has are spelled as there, and take the same values."""

from __future__ import annotations

import argparse
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from informer.checks.formats import parse_duration
from informer.core.selectors import compile_label_selector

DESCRIPTION: Final = """Cordon nodes, evict their pods, and end when those are gone.
A drained node may still have a volume attached, a pod that came back, or one whose end
is not confirmed; a warning names them. Use --strict before you switch a machine off.
This is the only command that changes a cluster. To use a node again, run kubectl uncordon."""
EPILOG: Final = """examples:
  %(prog)s node-1 node-2 --ignore-daemonsets --timeout=10m
  %(prog)s -l pool=old --ignore-daemonsets --dry-run=server

exit codes: 0 drained, 1 not drained, 2 could not begin, 130 interrupted, 143 terminated"""

_BOOLEANS: Final = {
    **dict.fromkeys(("true", "True", "TRUE", "t", "T", "1"), True),
    **dict.fromkeys(("false", "False", "FALSE", "f", "F", "0"), False),
}
_DRY_RUNS: Final = {word: "client" if value else "" for word, value in _BOOLEANS.items()} | {
    "none": "",
    "client": "client",
    "server": "server",
}
_OF_A_KUBECONFIG: Final = re.compile(
    r"-s|--(server|token|user|cluster|as|as-group|as-uid|username|password|insecure-skip-tls-verify"
    r"|certificate-authority|client-certificate|client-key|tls-server-name)"
)
_LEVEL: Final = re.compile(r"(?:-v=?|--v=)(\d+)")


def add_options(drain: argparse.ArgumentParser) -> None:
    """Add the options to the parser of the command."""
    drain.add_argument("nodes", nargs="*", metavar="NODE", help="nodes that share a budget are emptied in this order")
    _add_those_of_kubectl(drain.add_argument_group("as in kubectl"))
    _add_our_own(drain.add_argument_group("beyond kubectl"))


def _add_those_of_kubectl(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add("-l", "--selector", metavar="LABELS", help="drain the nodes with these labels")
    add("--timeout", type=_duration, default=0, metavar="TIME", help="for all nodes, such as 10m (default: no limit)")
    _switch(group, "--force", "also evict pods without a controller; nothing creates them again")
    _switch(group, "--delete-emptydir-data", "also evict pods with an emptyDir volume; its data is lost")
    _switch(group, "--delete-local-data", argparse.SUPPRESS, dest="delete_emptydir_data")  # its name in old scripts
    _switch(group, "--ignore-daemonsets", "go on although the node has pods of DaemonSets; they stay")
    add("--pod-selector", type=_selector, default="", metavar="LABELS", help="evict only these pods")
    add(
        "--grace-period",
        type=int,
        default=-1,
        metavar="N",
        help="seconds for each pod to end; negative for its own, and 0 counts as 1",
    )
    add(
        "--skip-wait-for-delete-timeout",
        type=int,
        default=0,
        metavar="N",
        help="do not wait for a pod whose grace period has been over for N seconds",
    )
    _switch(group, "--disable-eviction", "delete the pods, which bypasses their disruption budgets")
    _switch(
        group,
        "--dry-run",
        "change nothing, and say what would happen; with =server, fail if a budget is in the way",
        default="",
        values=_DRY_RUNS,
    )
    add("--kubeconfig", metavar="FILE", help="default: KUBECONFIG, ~/.kube/config, or the pod's account")
    add("--context", help="of the kubeconfig; default: its current one")
    add("--request-timeout", type=_seconds, default=0, metavar="TIME", help="for one request, which is then repeated")
    add("-v", "--verbose", action="store_true", help="also show the library's own log on stderr; so does a level, -v=2")
    add("-n", "--namespace", help=argparse.SUPPRESS)  # these three change nothing about kubectl's drain either
    add("--chunk-size", type=int, help=argparse.SUPPRESS)
    add("--cache-dir", help=argparse.SUPPRESS)


def _add_our_own(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    _switch(group, "--strict", "fail if a volume stays attached, a pod has come back, or its end is not confirmed")
    add("--parallel", type=_count, default=0, metavar="N", help="nodes at a time (default: all)")
    _switch(group, "--keep-one-ready", "let an app's last ready pod wait for a replacement (default)", default=True)
    _switch(group, "--critical-last", "evict pods of the system's priority classes last (default)", default=True)
    add("--last", type=_selector, default="", metavar="LABELS", help="evict these pods when the others are gone")
    _switch(group, "--wait-for-volumes", "wait until volumes are detached (default)", default=True)
    add("--volume-timeout", type=_duration, default=120, metavar="TIME", help="for that; 0 for no limit (default: 2m)")
    add("-o", "--output", choices=("text", "json"), default="text")


def _switch(
    group: argparse._ArgumentGroup,
    flag: str,
    text: str,
    *,
    default: object = False,
    values: Mapping[str, object] = _BOOLEANS,
    dest: str | None = None,
) -> None:
    """Add a flag that takes `--force=false` as in kubectl, but never the next word, which argparse would."""
    text += "; =false turns it off" if default else ""
    name = group.add_argument(
        flag, dest=dest, action="store_const", const=values["true"], default=default, help=text
    ).dest
    for word, value in values.items():
        group.add_argument(f"{flag}={word}", dest=name, action="store_const", const=value, help=argparse.SUPPRESS)


def for_argparse(arguments: Sequence[str]) -> list[str]:
    """Rewrite what kubectl takes and argparse cannot: flags before `drain`, and a level for `-v`. Other commands stay as they are."""
    words: list[str] = []
    for word in arguments:
        if word.isdecimal() and words and words[-1] in ("-v", "--v"):
            words[-1] += f"={word}"
        else:
            words.append(word)
    if (place := _place_of_command(words)) is None or words[place] != "drain":
        return list(arguments)
    rewritten = [words.pop(place)]
    for word in words:
        level = _LEVEL.fullmatch(word)
        rewritten += [word] if level is None else ["-v"] if level[1].strip("0") else []
    return rewritten


def _place_of_command(words: Sequence[str]) -> int | None:
    """Return the index of the first word that is neither a flag nor the value of one, as in `--context drain`."""
    place = 0
    while place < len(words) and words[place].startswith("-"):
        flag = words[place]
        alone = flag in ("-v", "--verbose", "-h", "--help", "--version", "--insecure-skip-tls-verify")
        place += 1 if alone or "=" in flag or (len(flag) > 2 and not flag.startswith("--")) else 2
    return place if place < len(words) else None


def mistake(options: argparse.Namespace, rest: list[str]) -> str:
    """Add the names that argparse has left over to `options.nodes`, and return what is wrong; empty if nothing is."""
    for word in rest:
        if word.startswith("-") and word != "--":
            flag = word.partition("=")[0] if word.startswith("--") else word[:2]  # its value may be a secret
            fix = ": put it into a kubeconfig, and name that with --kubeconfig"
            return f"drain does not take {flag}{fix if _OF_A_KUBECONFIG.fullmatch(flag) else ''}"
    options.nodes = [_node(word) for word in (*options.nodes, *rest) if word != "--"]
    if options.nodes and options.selector == "":  # a script's empty variable
        options.selector = None
    if bool(options.nodes) == (options.selector is not None):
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


def _seconds(text: str) -> float:
    return _duration(f"{text}s" if text.isdecimal() else text)


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"it must be a number of nodes, or 0 for all, not {text!r}")
    return int(text)


def _selector(text: str) -> str:
    try:
        compile_label_selector(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text
