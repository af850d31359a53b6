"""What the tests of blocking code share."""

import asyncio
import queue
import signal
import subprocess
import sys
import textwrap
import threading
import time
from contextlib import contextmanager

import pytest

from informer import blocking
from informer.resources import PODS
from tests.processes import CHILD_SECONDS, SECONDS, interruptible


def pod(name, **spec):
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [{"name": "main"}], **spec}}


def touch(server, name, value):
    server.patch(PODS, name, {"metadata": {"labels": {"n": str(value)}}}, namespace="default")


class Calls(queue.SimpleQueue):
    """Collects values from other threads."""

    def next(self):
        return self.get(timeout=SECONDS)


def eventually(condition):
    deadline = time.monotonic() + SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.002)


async def wait_for_ctrl_c(*_, **__):
    """Stands in for a wait during which the user presses Ctrl-C."""
    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
    await asyncio.Event().wait()


@contextmanager
def no_thread_left():
    before = set(threading.enumerate())
    yield
    assert set(threading.enumerate()) - before == set()


def open_client(kind, kubeconfig):
    """A context manager of one of the two kinds of `blocking.Client`."""
    if kind == "connection":
        return blocking.connect(kubeconfig)
    return pytest.importorskip("kubernetes.config").new_client_from_config(str(kubeconfig))


@contextmanager
def program(source, *arguments):
    """Run a program, which must end with status 0 and without writing to stderr. It does not outlive the block."""
    # Python warns about every fork of a process that has threads.
    warnings = ["-Wdefault", "-Wignore::DeprecationWarning"]
    command = [sys.executable, "-u", *warnings, "-c", textwrap.dedent(source), *map(str, arguments)]
    with interruptible():
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    watchdog = threading.Timer(CHILD_SECONDS, process.kill)
    watchdog.start()
    with process:
        try:
            yield process
            errors = process.stderr.read()
            assert (process.wait(), errors) == (0, ""), errors
        finally:
            watchdog.cancel()
            watchdog.join()
            process.kill()
            print(process.stderr.read())
