"""The records of loggers: as pytest keeps them (`Log`), or kept from it, since it formats every traceback (`keeping`)."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from attrs import define


class _Keep(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.records: list[logging.LogRecord] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(record)


@contextmanager
def keeping(name: str) -> Iterator[list[logging.LogRecord]]:
    """The records of a logger inside the block, unformatted, and kept from pytest."""
    logger, keep = logging.getLogger(name), _Keep()
    logger.addHandler(keep)
    logger.propagate = False
    try:
        yield keep.records
    finally:
        logger.propagate = True
        logger.removeHandler(keep)


@define(eq=False)
class Log:
    """The records of the library that pytest has kept."""

    caplog: pytest.LogCaptureFixture

    @property
    def records(self) -> list[logging.LogRecord]:
        return self.caplog.records

    def at(self, level: int, text: str = "") -> list[logging.LogRecord]:
        """Records of at least this level that contain the text."""
        ours = [one for one in self.records if one.name.startswith("informer") and one.levelno >= level]
        return [one for one in ours if text in one.getMessage()]

    def errors(self, text: str = "") -> list[logging.LogRecord]:
        return self.at(logging.ERROR, text)

    def clear(self) -> None:
        self.caplog.clear()
