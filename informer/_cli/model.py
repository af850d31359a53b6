"""Implements `--model package.module:Class`, which validates objects against the user's model class."""

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import reduce
from importlib import import_module
from pathlib import Path
from typing import Any

from informer._cli.errors import CommandError, one_line
from informer._core.resource import Resource
from informer._models.read.reader import Reader


def find_model(text: str) -> Any:
    """Import the class named by `module:Class`. The module may also be in the working directory.

    Raises:
        CommandError: The name is malformed or cannot be imported.
    """
    module, _, name = text.partition(":")
    if not (name and all(part.isidentifier() for part in module.split("."))):
        raise CommandError(f"--model must have the form package.module:Class, not {one_line(text)!r}")
    if (here := str(Path.cwd())) not in sys.path:  # Append it, so that local files cannot shadow installed packages.
        sys.path.append(here)
    try:
        found = reduce(getattr, name.split("."), import_module(module))
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the import runs the user's code
        raise CommandError(f"cannot import {one_line(text)}: {type(error).__name__}: {one_line(error)}") from None
    if found is None:
        raise CommandError(f"--model must name a class, but {one_line(text)} is None")
    return found


@contextmanager
def reading(model: Any, resource: Resource) -> Iterator[Reader[Any] | None]:
    """Yield a reader for the model, or None without a model, and print the reader's warnings as notes.

    The warnings matter because a misspelled attribute makes no object invalid and would otherwise go unnoticed.

    Raises:
        CommandError: The class cannot be used as a model.
    """
    log, handler = logging.getLogger("informer.models"), logging.StreamHandler(sys.stderr)
    handler.setFormatter(logging.Formatter("note: %(message)s"))
    log.addHandler(handler)
    try:
        try:
            reader = None if model is None else Reader(model, resource)
        except TypeError as error:
            raise CommandError(one_line(error)) from None
        yield reader
    finally:
        log.removeHandler(handler)
