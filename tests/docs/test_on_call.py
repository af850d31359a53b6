"""The runbook quotes real log messages, and covers every alert."""

import re

import pytest
import yaml

from tests.cli.conftest import NODEPOOLS
from tests.docs.pages import DOCS, ROOT, blocks, page, tables
from tests.docs.test_cli_page import Shell, shell

__all__ = ["shell"]

SOURCE = "\n".join(
    file.read_text() for package in ("informer", "eviction") for file in sorted((ROOT / package).rglob("*.py"))
)
ROWS = tables(page("on-call"))
SYMPTOMS = [
    "An object stays in Terminating",
    "A drain does not finish",
    "An object is quarantined",
]
# Not literally in a message: HTTP statuses and names of exceptions, which come from elsewhere.
FOREIGN = {
    "401",
    "403",
    "404 NotFound",
    "429",
    "500",
    "503",
    "CERTIFICATE_VERIFY_FAILED",
    "ClientProxyConnectionError",
    "ConnectionError",
    "Timeout",
}


def quoted() -> list[str]:
    found = [text for row in ROWS["From a log line"] for text in re.findall(r"`([^`]+)`", row[0])]
    found += [text for symptom in SYMPTOMS for row in ROWS[symptom] for text in re.findall(r"`([^`]+)`", row[0])]
    found += re.findall(r"grep '([^']*)' pod.log", page("on-call"))
    found += re.findall(
        r"`(waits for the lease|no controller runs yet|has recovered|has not been [^`]*)`", page("on-call")
    )
    return [text for text in dict.fromkeys(found) if text not in FOREIGN]


@pytest.mark.quick_cases(11)
@pytest.mark.parametrize("text", quoted())
def test_quoted_log_lines_exist_in_the_source(text: str) -> None:
    """When docs/on-call.md quotes part of a log line, a message in the source code should contain that text."""
    pattern = r"[^\n]{0,9}".join(re.escape(part.strip()) for part in text.split("…"))
    assert re.search(pattern, SOURCE), text


@pytest.mark.parametrize("pattern", re.findall(r"grep -E '([^']*)'", page("on-call")))
def test_grep_patterns_match_messages_in_the_source(pattern: str) -> None:
    """When docs/on-call.md greps the log for a pattern such as `a|b`, each alternative should occur in a message in the
    source code.
    """
    for one in re.split(r"\|(?![^(]*\))", pattern):
        assert re.search(one, SOURCE), one


def test_runbook_lists_every_alert_in_order() -> None:
    """When alerts.yaml defines alerts, the table in docs/on-call.md should list all of them in the same order."""
    rules = yaml.safe_load((DOCS / "observability" / "alerts.yaml").read_text())["groups"]
    alerts = [rule["alert"] for group in rules for rule in group["rules"] if "alert" in rule]
    named = [row[0] for row in ROWS["From an alert"] if not row[0].endswith("(not from these rules)")]
    assert named == alerts


@pytest.mark.real_time
async def test_confirmation_command_fails_until_the_value_is_valid(shell: Shell) -> None:
    """When an object has a field with the invalid duration `1d`, the `kube-informer scan` command in docs/on-call.md
    should exit with 1. After the field is corrected to `24h`, the command should exit with 0.
    """
    (command,) = [block for block in blocks("on-call", "sh") if "--field-selector" in block]
    names = {"RESOURCE": "nodepools", "NAMESPACE": "clusters", "NAME": "pool-a", "FIELD": "nodeDrainTimeout"}
    names["kube-informer"] = "python -m informer"
    command = re.sub("|".join(names), lambda name: names[name[0]], command)
    for value, code, says in (("1d", 1, "unknown unit; units are"), ("24h", 0, "1 object of")):
        shell.server.patch(NODEPOOLS, "pool-a", {"spec": {"nodeDrainTimeout": value}}, namespace="clusters")
        found, output = await shell.command(command)
        assert (found, says in output) == (code, True)


def test_runbook_has_no_command_that_deletes_an_unreadable_object():
    """When the runbook advises on an object that the server cannot read, no error message should lead to its deletion,
    and the only use of etcdctl should be to list keys.
    """
    title = "An object that the server cannot read"
    assert not [row for row in ROWS[title] if "delet" in row[2].lower()]
    section = page("on-call").partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    assert re.findall(r"`(etcdctl[^`]*)`", section) == ["etcdctl get --prefix --keys-only /registry/"]
    assert not re.findall(r"`[^`\s]*(?:kubectl[^`]* delete|ignoreStoreReadError)", section)
