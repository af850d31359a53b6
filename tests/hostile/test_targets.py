"""The targets of `nox -s fuzz`, with inputs from Hypothesis instead of atheris."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from .bytes import HOSTILE_ITEM, item, mutated, page
from .targets import TARGETS

BODIES = st.one_of(
    st.binary(max_size=80),
    st.lists(HOSTILE_ITEM, max_size=3).map(page),
    HOSTILE_ITEM.map(lambda one: b'{"type":"ADDED","object":' + one + b"}\n"),
    mutated(page([item("a"), item("b")])),
    mutated(b'{"type":"ADDED","object":' + item("a") + b"}\n"),
    mutated(b'{"kind":"Status","code":500,"reason":"InternalError","message":"etcd is unavailable"}'),
)


@pytest.mark.long
@pytest.mark.parametrize("target", TARGETS)
@given(body=BODIES)
@settings(deadline=None, suppress_health_check=[HealthCheck.too_slow], database=None, derandomize=True)
def test_fuzz_target_accepts_any_bytes(target: str, body: bytes):
    """When a fuzz target gets corrupt or arbitrary bytes, it should neither crash nor fail one of its assertions."""
    TARGETS[target](body)
