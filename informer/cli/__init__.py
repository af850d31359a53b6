"""The command line, `python -m informer`: look at a cluster (`scan`, `watch`), `drain` nodes, or see the `demo`."""

from __future__ import annotations
