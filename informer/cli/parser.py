"""The commands and their options."""

from __future__ import annotations

import argparse
import sys
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from typing import NoReturn

from informer.checks.by_name import KINDS
from informer.checks.formats import parse_duration
from informer.cli import drain_options
from informer.cli.checks import parse_check
from informer.core.resource import require_namespace
from informer.listerwatcher import timeouts

_MODULE = "python -m informer"
_COMMANDS = """commands:
  demo    see what an informer does with an unreadable object: needs no cluster, takes seconds
  scan    read a cluster once and list every unreadable object
  watch   follow a resource live
  drain   cordon nodes and evict their pods, in place of kubectl drain

Only drain changes a cluster. `%(prog)s scan --help` shows the options of scan."""
_CODES = "exit codes: 0 clean, 1 bad objects found, 2 could not look, 130 interrupted"
_SCAN = """examples:
  kubectl logs deploy/karpenter | %(prog)s --error -
  %(prog)s nodepools -A --check duration:spec.nodeDrainTimeout
  %(prog)s nodepools -A --crd-file new-version.yaml -o json
  %(prog)s np --check duration:spec.nodeDrainTimeout --print-rules"""


class _Parser(argparse.ArgumentParser):
    """Says what is wrong in one line; the usage is for `--help`."""

    def error(self, message: str) -> NoReturn:
        """End with exit code 2."""
        print(f"error: {' '.join(message.split())}; see {self.prog} --help", file=sys.stderr)
        sys.exit(2)


class _Allow(argparse.Action):
    """Adds words to the `--check` before it."""

    def __call__(self, parser: argparse.ArgumentParser, options: argparse.Namespace, words: object, *_: object) -> None:
        if not options.check:
            parser.error("--allow belongs behind the --check that it is for: --check duration:spec.after --allow Never")
        options.check[-1].append(words)


def parser(prog: str = _MODULE) -> argparse.ArgumentParser:
    """The whole command line."""
    raw = argparse.RawDescriptionHelpFormatter
    whole = _Parser(
        prog=prog,
        usage="%(prog)s demo | scan RESOURCE | watch RESOURCE | drain NODE...",
        description="Find the Kubernetes objects that cannot be read, follow the others, and drain nodes.",
        epilog=_COMMANDS,
        formatter_class=raw,
    )
    whole.add_argument("--version", action="store_true", help="show the version and exit")
    commands = whole.add_subparsers(dest="command", prog=prog, metavar="COMMAND", help=argparse.SUPPRESS)
    scan = commands.add_parser(
        "scan",
        description="Read a cluster once and list every bad object with field, value, reason and the command that fixes it.",
        epilog=f"{_SCAN}\n\n{_CODES}",
        formatter_class=raw,
    )
    _target(scan, resource="?")
    scan.add_argument(
        "--error",
        metavar="TEXT",
        help="find the objects that cause this error of a controller in Go, Java or Rust; - reads a whole log from "
        "standard input. Searches all namespaces without -n, and needs no RESOURCE",
    )
    scan.add_argument(
        "--model", metavar="MODULE:CLASS", help="check by a class of your program, as model= does; it is imported"
    )
    scan.add_argument("-o", "--output", choices=("table", "json", "yaml"), default="table")
    scan.add_argument(
        "--print-rules",
        action="store_true",
        help="do not scan: print the CEL rules (for the CRD, and as a ValidatingAdmissionPolicy) that would refuse at write "
        "time what each --check finds at read time",
    )
    watch = commands.add_parser(
        "watch",
        description="Follow a resource: changes, objects that turn bad or recover, and the health of the connection.",
        epilog=_CODES,
        formatter_class=raw,
    )
    _target(watch)
    watch.add_argument("--seconds", type=float, metavar="N", help="stop after so many seconds (default: Ctrl-C)")
    watch.set_defaults(print_rules=False)
    drain = commands.add_parser(
        "drain",
        description=drain_options.DESCRIPTION,
        epilog=drain_options.EPILOG,
        formatter_class=raw,
        allow_abbrev=False,
    )
    drain_options.add_options(drain)
    demo = commands.add_parser(
        "demo", description="See what an informer does with an unreadable object, on an API server inside this program."
    )
    demo.add_argument(
        "--pace", type=float, default=1.0, metavar="N", help="seconds to read each title (default: %(default)s)"
    )
    demo.set_defaults(verbose=False)
    for command in (scan, watch):
        command.add_argument("-v", "--verbose", action="store_true", help="also show the library's own log on stderr")
    return whole


def _target(command: argparse.ArgumentParser, resource: str | None = None) -> None:
    command.add_argument(
        "resource",
        nargs=resource,
        metavar="RESOURCE",
        help="as kubectl takes it: nodepools, np, nodepools.v1beta1.example.com",
    )
    command.add_argument(
        "--check",
        action="append",
        type=lambda text: [text],  # each --allow is appended, and `parse` makes the check of it
        default=[],
        metavar="KIND:FIELD",
        help=f"a field that must be readable; KIND is one of {', '.join(KINDS)}, and FIELD such as "
        "spec.nodeDrainTimeout or spec.groups[*].tenant; repeatable",
    )
    command.add_argument(
        "--allow",
        action=_Allow,
        metavar="WORDS",
        help="after a --check: strings that it accepts too, such as Never, or the words of an enum: A,B",
    )
    schemas = command.add_mutually_exclusive_group()
    schemas.add_argument("--crd-schema", action="store_true", help="check by the schema of the CRD in the cluster")
    schemas.add_argument(
        "--crd-file", metavar="FILE", help="check by the schema of a CRD in a file, such as the next version's"
    )
    scope = command.add_mutually_exclusive_group()
    scope.add_argument("-A", "--all-namespaces", action="store_true")
    # Abbreviations of --all-namespaces, which --allow would make ambiguous.
    scope.add_argument("--a", "--al", "--all", dest="all_namespaces", action="store_true", help=argparse.SUPPRESS)
    scope.add_argument("-n", "--namespace", metavar="NS", help="default: the context's namespace")
    command.add_argument("-l", "--selector", default="", metavar="LABELS", help="such as app=web,tier!=cache")
    command.add_argument("--field-selector", default="", metavar="FIELDS", help="such as metadata.name=a")
    command.add_argument(
        "--kubeconfig", metavar="FILE", help="default: KUBECONFIG, ~/.kube/config, or the pod's account"
    )
    command.add_argument("--context", help="of the kubeconfig; default: its current one")
    command.add_argument(
        "--request-timeout",
        type=_timeout,
        default=timeouts.REQUEST,
        metavar="N",
        help="seconds, or a duration such as 5m, for a page of a list, or to open a watch (default: %(default)g)",
    )


def _timeout(text: str) -> float:
    with suppress(ValueError):
        seconds = parse_duration(f"{text}s" if text.replace(".", "").isdigit() else text) / 1e9
        if seconds >= 1:
            return seconds
    raise argparse.ArgumentTypeError(f"it must be at least 1 second, such as 300 or 5m, not {text!r}")


def parse(arguments: list[str] | None) -> argparse.Namespace:
    """Read the arguments; what contradicts itself ends with exit code 2."""
    called = Path(sys.argv[0]).name
    whole = parser(called if arguments is None and not called.endswith((".py", "-c")) else _MODULE)
    options, rest = whole.parse_known_args(drain_options.for_argparse(sys.argv[1:] if arguments is None else arguments))
    if options.command == "drain":
        whole.prog += " drain"
        if mistake := drain_options.mistake(options, rest):
            whole.error(mistake)
    elif rest:
        whole.error(f"unrecognized arguments: {' '.join(rest)}")
    if options.version:
        print(f"kube-informer {version('kube-informer')}")
        sys.exit(0)
    if options.command is None:
        whole.print_help()
        sys.exit(0)
    try:
        options.check = [parse_check(text, allow) for text, *allow in getattr(options, "check", ())]
    except argparse.ArgumentTypeError as error:
        whole.prog += f" {options.command}"
        whole.error(f"argument --check: {error}")
    if options.command == "scan":
        _require_one_question(whole, options)
    if getattr(options, "print_rules", False):
        if not options.check:
            whole.error("--print-rules needs at least one --check to make a rule of")
        if options.output == "table":
            options.output = "yaml"
    if getattr(options, "namespace", None) == "":
        whole.error("-n needs the name of a namespace; -A is for all of them")
    try:
        require_namespace(getattr(options, "namespace", None))
    except ValueError:
        whole.error(f"-n needs the name of one namespace, not {options.namespace!r}; -A is for all of them")
    for name in ("seconds", "pace"):
        value = getattr(options, name, None)
        if value is not None and not 0 <= value < float("inf"):
            whole.error(f"--{name} must be a number of seconds, not {value}")
    return options


def _require_one_question(whole: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """A scan is for a resource and its checks, or for an error."""
    if options.error is None and options.resource is None:
        whole.error("scan needs a RESOURCE, or --error with the error of a controller")
    for name in ("check", "crd_schema", "crd_file", "model", "print_rules"):
        if options.error is not None and getattr(options, name, None):
            whole.error(f"--error makes its own check and prints it; run --{name.replace('_', '-')} without --error")
