"""Runs a kubeconfig's exec credential plugin.

As with kubectl, the plugin inherits this process's stderr, where it may print a login URL or the reason for a
failure. Our errors never quote its stdout, which may contain credentials.
"""

import asyncio
import base64
import codecs
import json
import os
import shutil
import subprocess
import threading
from concurrent.futures import Future
from datetime import datetime
from typing import IO, Any

import msgspec

from informer._client.connection.kubeconfig import Cluster, Fields, Plugin, User
from informer._client.connection.tls import read_authority
from informer._codec import kube_yaml

SECONDS = 60.0
"""The number of seconds that a plugin may take."""
SECONDS_AT_A_TERMINAL = 600.0
"""The number of seconds that a plugin may take at a terminal, where a person may have to log in."""
_MAX_OUTPUT_BYTES = 1 << 20


class Status(Fields, rename="camel"):
    """The `status` of the ExecCredential that a plugin prints."""

    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: datetime | None = None


class _Answer(Fields, rename="camel"):
    api_version: str
    status: Status


async def ask(plugin: Plugin, user: User, cluster: Cluster) -> Status:
    """Run a user's exec plugin, and return the credentials that it prints.

    Raises:
        ConfigError: The plugin cannot be started, fails, times out, or prints no credentials.
    """
    # Only quote the first word. Putting a whole command line into `command` is a common mistake, and it may contain a
    # secret.
    program, space, _ = plugin.command.partition(" ")
    what = f"exec command {program}{' ...' if space else ''}"
    interactive = os.isatty(0) and plugin.interactive_mode != "Never"
    # Run the plugin anyway, because it may have a cached token.
    if plugin.interactive_mode == "Always" and not interactive:
        what += " (which needs a terminal: interactiveMode is Always)"
    spec = {"interactive": interactive} | ({"cluster": _describe(cluster)} if plugin.provide_cluster_info else {})
    request = {"kind": "ExecCredential", "apiVersion": plugin.api_version, "spec": spec}
    variables = {variable.name: variable.value for variable in plugin.env}
    variables["KUBERNETES_EXEC_INFO"] = json.dumps(request)
    command = plugin.command
    if os.sep in command:
        # For a kubeconfig in memory, `./plugin` resolves to `plugin`, which would be looked up in PATH.
        command = os.path.join(os.curdir, user.resolve(command))  # noqa: PTH118 - pathlib drops the dot
    seconds = SECONDS_AT_A_TERMINAL if os.isatty(0) or os.isatty(2) else SECONDS
    try:
        async with asyncio.timeout(seconds):
            code, output = await _run([command, *(arg or "" for arg in plugin.args)], variables, interactive)
    except TimeoutError:
        raise user.error(f"{what} gave no answer within {seconds:g} s; run it by hand to see why") from None
    except OSError as error:
        fix = plugin.install_hint or ("put its arguments in args" if space else "install it, or correct the command")
        raise user.error(f"cannot run {what}: {error.strerror}; {fix}") from None
    except ValueError:
        raise user.error(f"cannot pass args or env to {what}; remove NUL characters, and = from names") from None
    if code and len(output) <= _MAX_OUTPUT_BYTES:
        raise user.error(f"{what} failed with exit code {code}; see its message on stderr, and log in again")
    try:
        answer = _decode(output.removeprefix(codecs.BOM_UTF8))
    except msgspec.DecodeError, ValueError, RecursionError:
        raise user.error(f"{what} printed no valid ExecCredential; run it by hand to see its output") from None
    status = answer.status
    if answer.api_version != plugin.api_version:
        raise user.error(f"{what} answers in another apiVersion than exec.apiVersion; update the plugin or the field")
    if not (status.token or (status.client_certificate_data and status.client_key_data)):
        raise user.error(f"{what} gave neither a token nor a certificate with its key; log in again")
    return status


def _describe(cluster: Cluster) -> dict[str, Any]:
    """Return the `spec.cluster` that is passed to a plugin with `provideClusterInfo`."""
    authority = read_authority(cluster)
    extensions = (one for one in cluster.extensions or () if isinstance(one, dict))
    own = (one for one in extensions if one.get("name") == "client.authentication.k8s.io/exec")
    fields = {
        "server": cluster.server,
        "tls-server-name": cluster.tls_server_name,
        "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "certificate-authority-data": authority and base64.b64encode(authority.content).decode(),
        "proxy-url": cluster.proxy_url,
        "disable-compression": cluster.disable_compression,
    }
    return {name: value for name, value in fields.items() if value} | {"config": next(own, {}).get("extension")}


def _decode(output: bytes) -> _Answer:
    """Parse a plugin's output as JSON, or else as YAML, which kubectl also accepts."""
    try:
        return msgspec.json.decode(output, type=_Answer)
    except msgspec.DecodeError:
        return msgspec.convert(kube_yaml.load(output, ("token",)), _Answer)


async def _run(command: list[str], variables: dict[str, str], interactive: bool) -> tuple[int | None, bytes]:
    # Do not use asyncio's subprocesses. uvloop gives them a socket as stdout, which breaks plugins that open
    # /dev/stdout, and it cannot spawn from two threads at once.
    process = subprocess.Popen(  # noqa: ASYNC220, S603 - asyncio does the same; the command is the user's own
        command,
        # As in kubectl, search our own PATH and not the one in the plugin's `env`.
        executable=shutil.which(command[0]),
        env=os.environ | variables,
        stdin=None if interactive else subprocess.DEVNULL,
        stdout=subprocess.PIPE,
    )
    try:
        assert process.stdout is not None
        output = await _read(process.stdout)
        if len(output) <= _MAX_OUTPUT_BYTES:
            await _wait(process)
    finally:
        process.kill()  # This does nothing if the plugin has already exited.
        await _wait(process)
    return process.returncode, output


def _read(pipe: IO[bytes]) -> asyncio.Future[bytes]:
    """Read a pipe in a daemon thread, and then close it.

    `connect_read_pipe` is unsafe, because uvloop closes the descriptor twice, and another thread may have reused it
    in between. An executor is unsuitable, because the program could not exit while a browser that the plugin started
    keeps the pipe open.
    """
    output: Future[bytes] = Future()
    output.set_running_or_notify_cancel()

    def read() -> None:
        with pipe:
            content = pipe.read(_MAX_OUTPUT_BYTES + 1)
        output.set_result(content)

    threading.Thread(target=read, name="output of an exec plugin", daemon=True).start()
    return asyncio.wrap_future(output)


async def _wait(process: subprocess.Popen[bytes]) -> None:
    while process.poll() is None:  # noqa: ASYNC110 - the plugin has closed stdout or been killed
        await asyncio.sleep(0.005)
