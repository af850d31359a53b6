"""Tests of writes use the controller tests' fake server."""

from tests.controller.conftest import server  # noqa: F401
