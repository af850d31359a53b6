"""The entry point of the command line. It runs a command and converts exceptions to a message and an exit code."""

import argparse
import asyncio
import atexit
import gc
import logging
import os
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from informer._cli.errors import CommandError, one_line
from informer._cli.parser import parse
from informer._client.connection.errors import ConfigError

# Each command loads only what it needs.
lazy from informer._cli import demo, drain, scan, scan_error, watch

CANNOT_LOOK, PIPE_CLOSED, INTERRUPTED = 2, 141, 130


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit code. Invalid arguments raise `SystemExit(2)`, as in argparse."""
    verbose = False
    try:
        options = parse(None if arguments is None else list(arguments))
        verbose = options.verbose
        if arguments is None:  # the process exists only for this command
            _exit_quickly(options)
        with _log(options):
            return asyncio.run(execute(options))
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        # The reader of the pipe, such as `head`, has exited. Redirect stdout so that Python's final flush does not fail
        # again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return PIPE_CLOSED
    except Exception as error:  # noqa: BLE001 - even a bug is reported in one line
        if verbose:
            traceback.print_exc()
        return _fail(f"this is a bug, {type(error).__name__}: {one_line(error)}; -v shows where: please report it")


async def execute(options: argparse.Namespace) -> int:
    """Run a command on the current event loop and return the exit code. Expected errors are printed to stderr."""
    try:
        return await _run(options)
    except (CommandError, ConfigError) as error:
        return _fail(str(error))


async def _run(options: argparse.Namespace) -> int:
    match options.command:
        case "scan" if options.error is not None:
            return await scan_error.run(options)
        case "scan":
            return await scan.run(options)
        case "drain":
            return await drain.run(options)
        case "watch":
            return await watch.run(options)
        case _:
            return await demo.run(options)


def _exit_quickly(options: argparse.Namespace) -> None:
    """Skip the garbage collection of all modules at exit, which takes about a fifth of a short command's CPU time."""
    if options.command == "scan" and options.model is not None:
        return  # the user's module may have left a file open, which only that collection would flush
    atexit.register(gc.freeze)


def _fail(message: str) -> int:
    print(f"error: {message}", file=sys.stderr)
    return CANNOT_LOOK


@contextmanager
def _log(options: argparse.Namespace) -> Iterator[None]:
    """Send the library's log to stderr with `-v`. Otherwise discard it, because the commands print their own output."""
    root = logging.getLogger()
    handler: logging.Handler = logging.NullHandler()
    if options.verbose:
        handler = logging.StreamHandler(sys.stderr)
        handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    root.addHandler(handler)
    try:
        yield
    finally:
        root.removeHandler(handler)
