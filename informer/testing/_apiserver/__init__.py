"""The implementation of `FakeApiServer`. Import public names from `informer.testing`, not from here."""

from __future__ import annotations
