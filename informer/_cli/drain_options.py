"""Parse the options of the `drain` command. Options that kubectl also has use the same spelling and the same values."""

import argparse
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from informer._core.selectors import compile_label_selector
from informer.checks._formats import parse_duration

DESCRIPTION: Final = """Cordon nodes, evict their pods, and wait until those pods are gone. This is the
only command that changes a cluster. To use a node again, run kubectl uncordon.

A node is not drained while an evicted pod may still be running, or its volume
is still attached. A replacement pod that tolerates the cordon only causes a
warning, so pass --strict if you will power the machine off."""
EPILOG: Final = """examples:
  %(prog)s node-1 node-2 --ignore-daemonsets --timeout=10m
  %(prog)s -l pool=old --ignore-daemonsets --dry-run=server

dry runs:
  Both modes send dry-run evictions to the API server.
  --dry-run=client  fails if you must intervene, for example because a pod
                    requires --force. A plain --dry-run means this mode.
  --dry-run=server  also fails if a PodDisruptionBudget would block an eviction
                    even with all of its pods ready.
  To fail on any eviction that stays blocked, add --strict, or combine
  --dry-run=server with --timeout.

exit codes:
  0    every node was drained, or passed the dry run
  1    a node was not drained, failed the dry run, or does not exist
  2    the arguments or the kubeconfig are invalid, or -l could not list the nodes
  130  interrupted by Ctrl-C
  143  stopped by SIGTERM"""

_BOOLEANS: Final = {
    **dict.fromkeys(("true", "True", "TRUE", "t", "T", "1"), True),
    **dict.fromkeys(("false", "False", "FALSE", "f", "F", "0"), False),
}
_DRY_RUNS: Final = {word: "client" if value else "" for word, value in _BOOLEANS.items()} | {
    "none": "",
    "client": "client",
    "server": "server",
}
_CONNECTION_FLAG: Final = re.compile(
    r"-s|--(server|token|user|cluster|as|as-group|as-uid|username|password|insecure-skip-tls-verify"
    r"|certificate-authority|client-certificate|client-key|tls-server-name)"
)
_LEVEL: Final = re.compile(r"(?:-v=?|--v=)(\d+)")


def add_options(drain: argparse.ArgumentParser) -> None:
    """Add the options of the `drain` command to its parser."""
    drain.add_argument(
        "nodes",
        nargs="*",
        metavar="NODE",
        help="the nodes to drain. Pods that share a PodDisruptionBudget are evicted in the order in which you list "
        "their nodes",
    )
    _add_kubectl_options(drain.add_argument_group("options that kubectl drain also has"))
    _add_other_options(drain.add_argument_group("additional options"))


def _add_kubectl_options(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add(
        "-l",
        "--selector",
        metavar="LABELS",
        help="drain the nodes that match this label selector, instead of naming them",
    )
    add(
        "--timeout",
        type=_duration,
        default=0,
        metavar="TIME",
        help="how long the drain of all nodes may take before it gives up, such as 10m (default: no limit)",
    )
    _switch(group, "--force", "also evict pods that no controller manages, and that will therefore not be recreated")
    _switch(group, "--delete-emptydir-data", "also evict pods with an emptyDir volume, whose data is then lost")
    _switch(group, "--delete-local-data", argparse.SUPPRESS, dest="delete_emptydir_data")  # kubectl's former name
    _switch(group, "--ignore-daemonsets", "drain a node even if it has DaemonSet pods, and leave those pods running")
    add(
        "--pod-selector",
        type=_selector,
        default="",
        metavar="LABELS",
        help="evict only the pods that match this label selector",
    )
    add(
        "--grace-period",
        type=int,
        default=-1,
        metavar="N",
        help="the number of seconds that each pod is given to terminate. 0 is treated as 1. If negative, the pod's"
        " own terminationGracePeriodSeconds applies (default: -1)",
    )
    add(
        "--skip-wait-for-delete-timeout",
        type=int,
        default=0,
        metavar="N",
        help="stop waiting for a terminating pod once its deletionTimestamp is N seconds in the past, even if it may "
        "still be running on an unreachable node (default: 0, which accepts no such pod)",
    )
    _switch(
        group,
        "--disable-eviction",
        "delete the pods instead of evicting them, which bypasses their PodDisruptionBudgets",
    )
    _switch(
        group,
        "--dry-run",
        "change nothing, and print which pods would be evicted and what would block the drain. The evictions are sent to "
        "the API server as dry runs. --dry-run=client and --dry-run=server differ in when they fail, as described below",
        default="",
        values=_DRY_RUNS,
    )
    add(
        "--kubeconfig",
        metavar="FILE",
        help="the kubeconfig file (default: $KUBECONFIG, ~/.kube/config, or the pod's service account)",
    )
    add("--context", help="the kubeconfig context (default: the current context)")
    add(
        "--request-timeout",
        type=_seconds,
        default=0,
        metavar="TIME",
        help="how long to wait for a single API request before it is retried (default: 30s, and 2m for a page of a list)",
    )
    add(
        "-v",
        "--verbose",
        action="store_true",
        help="print the library's log to stderr. A kubectl log level such as -v=2 has the same effect",
    )
    # The next three flags are accepted and ignored, because they do not affect the result of kubectl's drain either.
    add("-n", "--namespace", help=argparse.SUPPRESS)
    add("--chunk-size", type=int, help=argparse.SUPPRESS)
    add("--cache-dir", help=argparse.SUPPRESS)


def _add_other_options(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    _switch(
        group,
        "--strict",
        "fail if powering the node off could be unsafe: a replacement pod was scheduled onto the node, you may not list "
        "VolumeAttachments, or a pod or volume remains that --skip-wait-for-delete-timeout or --volume-timeout would accept",
    )
    add(
        "--parallel",
        type=_count,
        default=0,
        metavar="N",
        help="the maximum number of nodes to drain at the same time (default: all)",
    )
    _switch(
        group,
        "--keep-one-ready",
        "if a workload runs on several of the drained nodes, wait for a ready replacement before evicting its last "
        "ready pod. If no replacement is ready about a minute after the drain's latest eviction, the pod is evicted anyway",
        default=True,
    )
    _switch(
        group,
        "--critical-last",
        "evict system-cluster-critical and system-node-critical pods after the node's other pods, unless those "
        "cannot be evicted or take more than half of --timeout",
        default=True,
    )
    add(
        "--last",
        type=_selector,
        default="",
        metavar="LABELS",
        help="evict the pods that match this label selector last, such as a log collector. They stay until the node's "
        "other non-critical pods are gone",
    )
    _switch(
        group,
        "--wait-for-volumes",
        "after the pods are gone, wait until their volumes are detached from the node",
        default=True,
    )
    add(
        "--volume-timeout",
        type=_duration,
        metavar="TIME",
        help="count a node as drained if its volumes are still attached after this time. 0 waits without a limit. By "
        "default, such a volume fails the node when --timeout expires, or else once no volume has detached for 2m. "
        "Without --timeout, an unreachable node with a volume fails at once, even with 0, unless it is out-of-service",
    )
    add(
        "-o",
        "--output",
        choices=("text", "json"),
        default="text",
        help="the output format. With json, the result goes to stdout and the progress to stderr (default: text)",
    )


def _switch(
    group: argparse._ArgumentGroup,
    flag: str,
    text: str,
    *,
    default: object = False,
    values: Mapping[str, object] = _BOOLEANS,
    dest: str | None = None,
) -> None:
    """Add a boolean flag that accepts `--force` and `--force=false`, but does not consume the following word.

    That is how kubectl parses it. An optional value in argparse would consume the node name in `--force node-1`, so
    each `--flag=value` spelling is registered as a hidden flag of its own.
    """
    text += f" (on by default; turn it off with {flag}=false)" if default else ""
    name = group.add_argument(
        flag, dest=dest, action="store_const", const=values["true"], default=default, help=text
    ).dest
    for word, value in values.items():
        group.add_argument(f"{flag}={word}", dest=name, action="store_const", const=value, help=argparse.SUPPRESS)


def for_argparse(arguments: Sequence[str]) -> list[str]:
    """Rewrite two forms that kubectl accepts and argparse does not: flags before `drain`, and a level after `-v`.

    The arguments of any other command are returned unchanged.
    """
    words: list[str] = []
    for word in arguments:
        follows_v_flag = bool(words) and words[-1] in ("-v", "--v")
        if follows_v_flag and word.isdecimal():
            words[-1] += f"={word}"  # join `-v 2`, so that the level is not taken for a node name
        else:
            words.append(word)
    index = _index_of_command(words)
    if index is None or words[index] != "drain":
        return list(arguments)

    rewritten = [words.pop(index)]
    for word in words:
        level = _LEVEL.fullmatch(word)
        if level is None:
            rewritten.append(word)
        elif level[1].strip("0"):  # any level above 0 means verbose
            rewritten.append("-v")
    return rewritten


def _index_of_command(words: Sequence[str]) -> int | None:
    """Return the index of the first word that is neither a flag nor a flag's value, or None if there is none."""
    index = 0
    while index < len(words) and words[index].startswith("-"):
        index += 2 if _takes_next_word(words[index]) else 1
    return index if index < len(words) else None


def _takes_next_word(flag: str) -> bool:
    """Return whether the word after one of kubectl's global flags is that flag's value."""
    if flag in ("-v", "--verbose", "-h", "--help", "--version", "--insecure-skip-tls-verify"):
        return False
    if "=" in flag:
        return False
    has_attached_value = len(flag) > 2 and not flag.startswith("--")  # as in `-nprod`
    return not has_attached_value


def mistake(options: argparse.Namespace, rest: list[str]) -> str:
    """Add the node names that argparse left unparsed to `options.nodes`. Return a usage error, or an empty string."""
    for word in rest:
        if word.startswith("-") and word != "--":
            return _unknown_flag(word)
    options.nodes = [_node(word) for word in (*options.nodes, *rest) if word != "--"]
    if options.nodes and options.selector == "":
        options.selector = None  # a script has passed `-l "$LABELS"` with an empty variable, which kubectl ignores
    if bool(options.nodes) == (options.selector is not None):
        return "drain requires either node names or -l with a label selector, but not both"
    return "" if options.selector is None else _node_selector_mistake(options.selector)


def _unknown_flag(word: str) -> str:
    """Return the error for an unsupported flag. It omits the flag's value, which may be a secret such as a token."""
    flag = word.partition("=")[0] if word.startswith("--") else word[:2]
    if _CONNECTION_FLAG.fullmatch(flag):
        return f"drain does not take {flag}; put that setting in a kubeconfig file, and pass it with --kubeconfig"
    return f"drain does not take {flag}"


def _node_selector_mistake(selector: str) -> str:
    if not selector.strip():
        return "-l must not be empty, because an empty selector would select every node"
    try:
        _selector(selector)
    except argparse.ArgumentTypeError as error:
        return f"argument -l: {error}"
    return ""


def _node(word: str) -> str:
    """Return a node name without the `node/` prefix that `kubectl get nodes -o name` prints."""
    kind, slash, name = word.partition("/")
    return name if slash and kind in ("node", "nodes", "no") else word


def _duration(text: str) -> float:
    with suppress(ValueError):
        if (nanoseconds := parse_duration(text)) >= 0:
            return nanoseconds / 1e9
    raise argparse.ArgumentTypeError(f"must be a duration such as 90s or 10m, or 0 for no limit, not {text!r}")


def _seconds(text: str) -> float:
    """Parse a duration in which a bare number means seconds, as in kubectl's `--request-timeout`."""
    return _duration(f"{text}s" if text.isdecimal() else text)


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"must be a number of nodes, or 0 for all, not {text!r}")
    return int(text)


def _selector(text: str) -> str:
    try:
        compile_label_selector(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text
