"""Defines and validates the command-line arguments."""

import argparse
import sys
import textwrap
from contextlib import suppress
from pathlib import Path
from typing import NoReturn
lazy from importlib.metadata import version

from informer._cli import drain_options
from informer._cli.checks import parse_check
from informer._core.resource import require_namespace
from informer._listerwatcher import timeouts
from informer.checks._by_name import KINDS
from informer.checks._formats import parse_duration

_MODULE = "python -m informer"
_COMMANDS = """commands:
  demo    show how an informer handles an invalid object (needs no cluster)
  scan    list the invalid objects of a resource, or find the cause of an error
  watch   print the changes of a resource, and which objects become invalid
  drain   cordon nodes and evict their pods, like kubectl drain

Only drain changes a cluster. For a command's options, run
  %(prog)s COMMAND --help"""
_CODES = """exit codes:
  0    no invalid object was found
  1    invalid objects were found
  2    the scan could not run, or the search for --error was incomplete
  130  interrupted by Ctrl-C"""
_WATCH_CODES = """exit codes:
  0    the time given with --seconds has elapsed, even if the watch is failing
  2    the arguments are invalid, or the resource could not be listed
  130  interrupted by Ctrl-C"""
_TYPES = textwrap.fill(", ".join(KINDS), width=78, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)
_CHECKS = f"""types for --check:
{_TYPES}

  enum:FIELD      the value must be one of those given with --allow
  required:FIELD  the field must be present, unless its parent is missing too
  absent:FIELD    the field must not be present

  To check every item of a list, write [*], as in integer:spec.ports[*].port."""
_SCAN = """limits of --error:
  It does not search metadata or the files in a ConfigMap. It searches a pod
  template's labels, env, command, args, description and message only if the
  error names that field. If no object has a valid value in a field, it may take
  the invalid values for normal, so use --check if you suspect that field. Pass
  two errors separately if they are about kinds of the same name in different
  API groups. -n does not exclude cluster-scoped resources.

examples:
  kubectl logs deploy/karpenter | %(prog)s --error -
  %(prog)s nodepools -A --check duration:spec.nodeDrainTimeout
  %(prog)s nodepools -A --crd-file new-version.yaml -o json
  %(prog)s np --check duration:spec.nodeDrainTimeout --print-rules"""


class _Parser(argparse.ArgumentParser):
    """An argument parser that reports an error in one line, without the usage text."""

    def error(self, message: str) -> NoReturn:
        """Print the error and exit with code 2."""
        print(f"error: {' '.join(message.split())}; see {self.prog} --help", file=sys.stderr)
        sys.exit(2)


class _Allow(argparse.Action):
    """The action of `--allow`, which attaches its value to the preceding `--check`."""

    def __call__(self, parser: argparse.ArgumentParser, options: argparse.Namespace, words: object, *_: object) -> None:
        if not options.check:
            parser.error(
                "--allow must come after the --check that it applies to,"
                " as in --check duration:spec.after --allow Never"
            )
        options.check[-1].append(words)


def parser(prog: str = _MODULE) -> argparse.ArgumentParser:
    """Build the parser for all commands."""
    raw = argparse.RawDescriptionHelpFormatter
    whole = _Parser(
        prog=prog,
        usage="%(prog)s demo | scan RESOURCE | watch RESOURCE | drain NODE...",
        description="Find invalid Kubernetes objects, watch resources, and drain nodes.",
        epilog=_COMMANDS,
        formatter_class=raw,
    )
    whole.add_argument("--version", action="store_true", help="show the version and exit")
    # As in kubectl, -v may also come before the command. A command's default would overwrite a shared `dest`.
    whole.add_argument("-v", action="store_true", dest="verbose_first", help=argparse.SUPPRESS)
    commands = whole.add_subparsers(dest="command", prog=prog, metavar="COMMAND", help=argparse.SUPPRESS)
    scan = commands.add_parser(
        "scan",
        description="List each invalid object with its field, the value, the reason and a kubectl\n"
        "command that fixes it. The scan itself changes nothing.",
        epilog=f"{_CHECKS}\n\n{_SCAN}\n\n{_CODES}",
        formatter_class=raw,
    )
    _target(scan, resource="?")
    scan.add_argument(
        "--error",
        metavar="TEXT",
        help="find the objects that a Go, Java or Rust controller fails to decode. TEXT is the error from its log, "
        "such as 'json: cannot unmarshal string into ...', or - to read the log from standard input. By default, this "
        "searches all namespaces for the kind named in the error. If the error names no kind, it searches all custom "
        "resources",
    )
    scan.add_argument(
        "--model",
        metavar="MODULE:CLASS",
        help="import this Python class, and report the objects that cannot be decoded into it",
    )
    scan.add_argument(
        "-o",
        "--output",
        choices=("table", "json", "yaml"),
        default="table",
        help="the output format: table, json or yaml (default: %(default)s)",
    )
    scan.add_argument(
        "--print-rules",
        action="store_true",
        help="instead of scanning, print the --check options as CEL rules, so that the API server can reject invalid "
        "values. The output has a ValidatingAdmissionPolicy and a CRD patch; apply one of them. This works only for "
        "custom resources, and ignores -n and the selectors",
    )
    watch = commands.add_parser(
        "watch",
        description="Watch a resource. Print its changes, the objects that become invalid or recover,\n"
        "and the health of the connection.",
        epilog=f"{_CHECKS}\n\n{_WATCH_CODES}",
        formatter_class=raw,
    )
    _target(watch)
    watch.add_argument("--seconds", type=float, metavar="N", help="stop after N seconds (default: run until Ctrl-C)")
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
        "demo", description="Show how an informer handles an invalid object, using a built-in fake API server."
    )
    demo.add_argument(
        "--pace", type=float, default=1.0, metavar="N", help="seconds to pause before each step (default: %(default)s)"
    )
    for command in (scan, watch, demo):
        command.add_argument("-v", "--verbose", action="store_true", help="print the library's log to stderr")
    return whole


def _target(command: argparse.ArgumentParser, resource: str | None = None) -> None:
    command.add_argument(
        "resource",
        nargs=resource,
        metavar="RESOURCE",
        help="a resource name as in kubectl, such as nodepools, np or nodepools.v1beta1.example.com",
    )
    command.add_argument(
        "--check",
        action="append",
        type=lambda text: [text],  # `_Allow` appends to this list, and `parse` turns it into a check.
        default=[],
        metavar="TYPE:FIELD",
        help="validate a field of each object. For example, duration:spec.timeout reports the objects whose "
        "spec.timeout is not a valid duration. Can be repeated. All types are listed below",
    )
    command.add_argument(
        "--allow",
        action=_Allow,
        metavar="WORDS",
        help="extra values, separated by commas, that the preceding --check should accept. For example, "
        "--check duration:spec.ttl --allow Never accepts any duration and also the word Never",
    )
    schemas = command.add_mutually_exclusive_group()
    schemas.add_argument(
        "--crd-schema", action="store_true", help="validate against the schema of the CRD in the cluster"
    )
    schemas.add_argument(
        "--crd-file", metavar="FILE", help="validate against the CRD in FILE, for example before an upgrade"
    )
    scope = command.add_mutually_exclusive_group()
    scope.add_argument("-A", "--all-namespaces", action="store_true", help="read the objects of all namespaces")
    scope.add_argument(
        "-n", "--namespace", metavar="NS", help="the namespace to read (default: that of the kubeconfig context)"
    )
    command.add_argument(
        "-l",
        "--selector",
        default="",
        metavar="LABELS",
        help="read only the objects that match this label selector, such as app=web,tier!=cache",
    )
    command.add_argument(
        "--field-selector",
        default="",
        metavar="FIELDS",
        help="read only the objects that match this field selector, such as metadata.name=a",
    )
    command.add_argument(
        "--kubeconfig",
        metavar="FILE",
        help="the kubeconfig file (default: $KUBECONFIG, ~/.kube/config, or the pod's service account)",
    )
    command.add_argument("--context", help="the kubeconfig context (default: the current context)")
    command.add_argument(
        "--request-timeout",
        type=_timeout,
        default=timeouts.REQUEST,
        metavar="TIME",
        help="how long to wait for the API server to respond to one request, in seconds or as a duration such as 5m "
        "(default: %(default)g seconds)",
    )
    command.add_argument(
        "--chunk-size",
        type=_chunk_size,
        metavar="N",
        help="list in pages of N objects. Lower it if lists time out or break off (default: 500)",
    )


def _chunk_size(text: str) -> int:
    with suppress(ValueError):
        if int(text) >= 1:
            return int(text)
    raise argparse.ArgumentTypeError(f"must be a positive integer, such as 100, not {text!r}")


def _timeout(text: str) -> float:
    with suppress(ValueError):
        seconds = parse_duration(f"{text}s" if text.replace(".", "").isdigit() else text) / 1e9
        if seconds >= 1:
            return seconds
    raise argparse.ArgumentTypeError(f"must be at least 1 second, such as 300 or 5m, not {text!r}")


def parse(arguments: list[str] | None) -> argparse.Namespace:
    """Parse the arguments, and exit with code 2 if they are invalid or contradict each other.

    For `--version`, `--help` or no command, print the version or the help and exit with code 0.
    """
    called = Path(sys.argv[0]).name
    whole = parser(called if arguments is None and not called.endswith((".py", "-c")) else _MODULE)
    options, rest = whole.parse_known_args(drain_options.for_argparse(sys.argv[1:] if arguments is None else arguments))
    if options.command == "drain":
        whole.prog += " drain"
        if mistake := drain_options.mistake(options, rest):
            whole.error(mistake)
    elif rest:
        is_resource = options.command in {"scan", "watch"} and not any(word.startswith("-") for word in rest)
        hint = f"; {options.command} takes only one resource, so run it once for each" if is_resource else ""
        whole.error(f"unrecognized arguments: {' '.join(rest)}{hint}")
    if options.version:
        print(f"kube-informer {version('kube-informer')}")
        sys.exit(0)
    if options.command is None:
        whole.print_help()
        sys.exit(0)
    options.verbose |= options.verbose_first
    try:
        options.check = [parse_check(text, allow) for text, *allow in getattr(options, "check", ())]
    except argparse.ArgumentTypeError as error:
        whole.prog += f" {options.command}"
        whole.error(f"argument --check: {error}")
    if options.command == "scan":
        _require_one_question(whole, options)
    if getattr(options, "print_rules", False):
        if not options.check:
            whole.error("--print-rules requires at least one --check, from which it generates the rules")
        if options.output == "table":
            options.output = "yaml"
    if getattr(options, "crd_file", None) == "":
        whole.error("--crd-file must not be empty; pass the path of a CRD, or check that your shell variable is set")
    if getattr(options, "namespace", None) == "":
        whole.error("-n must not be empty; pass the name of a namespace, or use -A for all namespaces")
    try:
        require_namespace(getattr(options, "namespace", None))
    except ValueError:
        whole.error(f"-n must be the name of one namespace, not {options.namespace!r}; use -A for all namespaces")
    for name in ("seconds", "pace"):
        value = getattr(options, name, None)
        if value is not None and not 0 <= value < float("inf"):
            whole.error(f"--{name} must be a finite, non-negative number of seconds, not {value}")
    return options


def _require_one_question(whole: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Require a RESOURCE or `--error`, and reject `--error` in combination with any other check."""
    if options.error is None and options.resource is None:
        whole.error("scan requires a RESOURCE, or --error with a controller's error message")
    for name in ("check", "crd_schema", "crd_file", "model", "print_rules"):
        if options.error is not None and getattr(options, name, None):
            flag = f"--{name.replace('_', '-')}"
            whole.error(
                f"{flag} cannot be combined with --error, which derives and prints its own check; run {flag} without --error"
            )
