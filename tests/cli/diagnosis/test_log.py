"""What a line means does not change with the tool that shows it, the width of the window, or the lines around it."""

import json
import os
import random
import textwrap
from collections.abc import Callable, Iterator

import pytest
from attrs import asdict

from tests.cli.diagnosis.test_decoders import ERRORS, FORMS, errors_in

EXAMPLES = 10 * int(os.environ.get("INFORMER_FAULT_EXAMPLES", "30"))
WEEK = 'time: unknown unit "w" in duration "1w"'
TIME = "2030-01-31T12:00:00.123456789Z"

PREFIXES: dict[str, Callable[[str, str], str]] = {
    "none": lambda pod, line: line,
    "kubectl --prefix": lambda pod, line: f"[pod/{pod}/manager] {line}",
    "kubectl --timestamps": lambda pod, line: f"{TIME} {line}",
    "stern": lambda pod, line: f"{pod} manager {line}",
    "stern -A": lambda pod, line: f"flux-system \x1b[96m{pod}\x1b[0m \x1b[36mmanager\x1b[0m {line}",
    "kail": lambda pod, line: f"flux-system/{pod}[manager]: {line}",
    "kubetail": lambda pod, line: f"[{pod}] {line}",
    "journalctl": lambda pod, line: f"Jan 31 12:00:00 node-1 k3s[812]: {line}",
    "journalctl -o short-iso": lambda pod, line: f"2030-01-31T12:00:00+0000 node-1 k3s[812]: {line}",
    "containerd": lambda pod, line: f"{TIME} stderr F {line}",
    "Docker's file": lambda pod, line: json.dumps({"log": f"{line}\n", "stream": "stderr", "time": TIME}),
    "docker compose": lambda pod, line: f"manager-1  | {line}",
    "logcli": lambda pod, line: f'2030-01-31T12:00:00Z {{pod="{pod}"}} {line}',
    "grep -rn": lambda pod, line: f"logs/{pod}.log:17:{line}",
}


def cut(line: str, width: int) -> list[str]:
    return [line[n : n + width] for n in range(0, len(line), width)] or [""]


WRAPPINGS: dict[str, Callable[[str, int], list[str]]] = {
    "none": lambda line, width: [line],
    "terminal": cut,
    "k9s": lambda line, width: [f"│ {part:{width}} │" for part in cut(line, width)],
    "words": lambda line, width: textwrap.wrap(line, width, break_long_words=False, break_on_hyphens=False) or [""],
}

# Errors with the kind in other places than `ERRORS` have it.
WITH_KINDS = [
    f'watch of *v1.Shop ended with: an error on the server ("unable to decode an event from the watch stream: {WEEK}")',
    f"Failed to watch *v1.Shop: failed to list *v1.Shop: {WEEK}",
    f'Shop in version "v1" cannot be handled as a Shop: {WEEK}',
    f"failed to list shop.test/v1, Resource=shops: {WEEK}",
]
RECORDS = [
    f'E0131 12:00:00.000001 1 reflector.go:200] "Failed to watch" err={json.dumps(WEEK)} logger="UnhandledError" type="*v1.Shop"',
    json.dumps(
        {"level": "error", "msg": "Reconciler error", "controllerKind": "Shop", "name": "a" * 40, "error": WEEK}
    ),
    (
        f'{TIME} ERROR operator: Failed to reconcile object controller.name="shop.shop.test" error=event queue error'
        " error.sources=[failed to perform initial object list: Error deserializing response, missing field `size` at line 1]"
    ),
]
# Each names another kind, and has no error of a decoder.
NEIGHBOURS = [
    'failed to list *v1.Backup: Get "https://10.0.0.1/apis/velero.io/v1/backups": dial tcp: connect: connection refused',
    "Failed to watch *v1.Backup: failed to list *v1.Backup: EOF",
    "watch of *v1.Backup ended with: too old resource version: 5 (7)",
    "failed to list velero.io/v1, Resource=backups: Unauthorized",
    "failed to list *v1.Backup: v1.Backup.Spec: v1.BackupSpec.Mode: unmarshalerDecoder: not a mode",
    'Starting EventSource source="kind source: *v1.Backup"',
    "Caches populated for type *v1.Backup",
    "retrying in 5s",
    "",
]
NEIGHBOUR_RECORDS = [
    json.dumps({"level": "error", "controllerKind": "Backup", "error": "connection refused"}),
    f'{TIME} INFO operator: Reconciled object controller.name="backup.velero.io"',
    'E0131 12:00:00.000001 1 reflector.go:200] "Failed to watch" err="connection refused" type="*v1.Backup"',
]


def meaning(log: str) -> list[dict[str, object]]:
    return [asdict(clues) | {"near": None, "mentions": None} for clues in errors_in(log)]


def logs(chance: random.Random) -> Iterator[tuple[str, str]]:
    """An error alone, and in a log as somebody may paste it."""
    for _ in range(EXAMPLES):
        form = FORMS[chance.choice(["bare", "bare", "klog", "logfmt", "json"])]
        error = form(chance.choice(WITH_KINDS if chance.random() < 0.2 else [text for text, _ in ERRORS]))
        error = chance.choice(RECORDS) if chance.random() < 0.1 else error
        others = [*map(chance.choice([form, FORMS["bare"]]), NEIGHBOURS), *NEIGHBOUR_RECORDS]
        records = [
            *chance.choices(others, k=chance.randrange(3)),
            error,
            *chance.choices(others, k=chance.randrange(3)),
        ]
        prefix, width = chance.choice([*PREFIXES.values()]), chance.randrange(60, 200)
        # Only a terminal shows whether a space stood at the end of a line.
        has_space = any(" " in (clues.value or "") for clues in errors_in(error))
        wrap = WRAPPINGS[chance.choice([*WRAPPINGS][: 3 if has_space else None])]
        lines = [
            part
            for record in records
            for pod in [chance.choice(["velero-7d9f8b6c5-x2v4k", "source-controller-0"])]
            for line in record.replace("\n", "\n" * chance.randint(1, 2)).split("\n")
            for part in wrap(prefix(pod, line) if wrap is WRAPPINGS["none"] else plain(prefix(pod, line)), width)
        ]
        yield error, "\n".join(lines) + "\n"


def plain(line: str) -> str:
    """What is copied from a window has no colours."""
    return line.replace("\x1b[96m", "").replace("\x1b[36m", "").replace("\x1b[0m", "")


def test_decode_error_is_parsed_the_same_in_a_noisy_line_wrapped_log() -> None:
    """When a user pastes a controller's decode error with log prefixes, terminal line wrapping and unrelated lines
    around it, parsing that text should give the same result as parsing the error alone.
    """
    changed = [log for error, log in logs(random.Random(1)) if meaning(log) != meaning(error)]
    assert not changed, f"{len(changed)} of {EXAMPLES}, such as:\n{min(changed, key=len)}"


@pytest.mark.quick_cases(14)
@pytest.mark.parametrize("prefix", PREFIXES)
@pytest.mark.parametrize("width", [70, 1000])
def test_each_error_is_attributed_to_the_kind_on_its_own_line(prefix: str, width: int) -> None:
    """When consecutive log lines contain decode errors for two different Kubernetes kinds, the log parser should
    attribute each error to the kind named on its own line.
    """
    second = "an error occurred, and the cache is not ready: failed to list *v1.Shop: unable to parse quantity's suffix"
    lines = [
        NEIGHBOURS[0],
        f"failed to list *v1beta2.HelmRepository: {WEEK}",
        second,
        NEIGHBOURS[1],
        "illegal base64 data",
    ]
    log = "\n".join(part for line in lines for part in cut(plain(PREFIXES[prefix]("velero-0", line)), width))
    assert [clues.kind for clues in errors_in(log)] == ["HelmRepository", "Shop", ""]


def test_decode_error_is_attributed_to_the_kind_named_just_before_it() -> None:
    """When a line of a controller's log names several Kubernetes kinds and contains one decode error, the library
    should attribute that error to the kind named just before it.
    """
    (clues,) = errors_in(f"[{NEIGHBOURS[1]}, failed to list *v1.Shop: {WEEK}, {NEIGHBOURS[0]}]")
    assert clues.kind == "Shop"


@pytest.mark.quick_cases(11)
@pytest.mark.parametrize("escaped", [r"\ud83d\ude00", r"\U0001f600", r"\u{1f600}", r"\xf0\x9f\x98\x80", "\U0001f600"])
@pytest.mark.parametrize("form", FORMS)
def test_escaped_emoji_is_decoded(escaped: str, form: str) -> None:
    """When the invalid value in a logged decode error contains an emoji in JSON, Go or Rust escape syntax, the log
    parser should return the value with the emoji unescaped.
    """
    (clues,) = errors_in(FORMS[form](rf'time: invalid duration "\xc3\xa9{escaped}"'))
    assert clues.value == "é\U0001f600"


@pytest.mark.parametrize("form", FORMS)
def test_copied_log_with_no_break_spaces(form: str) -> None:
    """When copying has turned the spaces of a log into no-break spaces, it should yield the same errors."""
    for text, clues in ERRORS:
        assert errors_in(FORMS[form](text).replace(" ", "\xa0")) == [clues]


def test_line_with_both_kinds_of_space() -> None:
    """When a line also has plain spaces, it should lose the no-break spaces of the error's wording, but keep one that
    occurs only in the invalid value.
    """
    assert errors_in(f"{TIME} " + WEEK.replace(" ", "\xa0")) == errors_in(WEEK)
    assert [clues.value for clues in errors_in('time: invalid duration "\xa01h"')] == ["\xa01h"]
