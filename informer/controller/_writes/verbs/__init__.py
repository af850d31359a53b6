"""The kinds of write that `Context` offers, each a subclass of `Verb` that supplies only what is special about it."""

from __future__ import annotations
