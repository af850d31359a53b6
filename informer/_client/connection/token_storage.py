"""Writes the renewed tokens of an `auth-provider` to its kubeconfig, and leaves the rest of the file unchanged."""

import asyncio
import errno
import json
import os
import stat
import sys
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any
lazy import fcntl  # not on Windows

lazy import yaml

from informer._client.connection.kubeconfig import TEXT_KEYS, User
from informer._codec import kube_yaml

_RENEWAL_SECONDS = 70.0
"""How long to wait for another client's renewal."""
_KUBECTL_SECONDS = 2.0
"""How long to wait for kubectl's lock file. kubectl only holds it while writing, so an older one is from a crash."""
_NOT_REPLACEABLE = {errno.EBUSY, errno.EACCES, errno.EPERM, errno.EROFS, errno.EXDEV}


@asynccontextmanager
async def locked(path: str, *, fallback: threading.Lock) -> AsyncIterator[None]:
    """Lock the kubeconfig, so that no other client of this library, in any process, renews tokens at the same time.

    On Windows, and for a kubeconfig in memory or from a pipe, `fallback` is held instead, which only excludes the
    clients of this process. If locking fails, the block runs without a lock.
    """
    with ExitStack() as stack:

        def lock() -> None:
            if sys.platform != "win32" and Path(path).is_file():
                with ExitStack() as attempt:  # Reopen the file for each attempt, because the lock's holder replaces it.
                    file = attempt.enter_context(Path(path).open("rb"))
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    # Unlock explicitly, because closing is not enough if a forked child also has the file open.
                    attempt.callback(fcntl.flock, file, fcntl.LOCK_UN)
                    stack.push(attempt.pop_all())
            elif fallback.acquire(blocking=False):
                stack.callback(fallback.release)
            else:
                raise BlockingIOError

        await _try_for(_RENEWAL_SECONDS, lock)
        yield


async def store(user: User, tokens: Mapping[str, str], *, in_place_of: str | None) -> bool:
    """Write new tokens into a user's `auth-provider`, and return whether they were written.

    Nothing is written unless the file's refresh token still equals `in_place_of`, because the user may have logged
    in again.

    Raises:
        OSError: The file cannot be written.
        ValueError: The file is no longer valid YAML.
    """
    path = _find_writable(user.file)
    with ExitStack() as stack:

        def lock_as_kubectl() -> None:
            lock_file = Path(f"{user.file}.lock")
            lock_file.touch(0, exist_ok=False)
            stack.callback(lock_file.unlink, missing_ok=True)

        try:
            await _try_for(_KUBECTL_SECONDS, lock_as_kubectl)
        finally:  # Write even after a cancellation, because the issuer has already consumed the old token.
            content = _with_tokens(path.read_bytes(), user.name, tokens, in_place_of)
            if content is not None:
                _write(path, content)
    return content is not None


async def _try_for(seconds: float, lock: Callable[[], None]) -> None:
    """Retry `lock` for up to `seconds`. Return without the lock if it stays taken, or if locking is not supported."""
    for _ in range(int(seconds / 0.05)):
        try:
            return lock()
        except BlockingIOError, FileExistsError:
            await asyncio.sleep(0.05)
        except OSError:
            break
    return None


def _find_writable(name: str) -> Path:
    path = Path(os.path.realpath(name))  # Write to a symlink's target, so that the link is preserved.
    # The mode bits are checked too, because `os.access` lets root write to a read-only file.
    if not (path.is_file() and path.stat().st_mode & 0o222 and os.access(path, os.W_OK)):
        raise PermissionError(errno.EACCES, "the file is read-only")
    return path


def _write(path: Path, content: bytes) -> None:
    try:
        _replace(path, content)
    except OSError as error:
        if error.errno not in _NOT_REPLACEABLE:
            raise
        # The file cannot be replaced if it is a bind mount, belongs to another user, or is in a read-only directory.
        # Overwrite it in place, as kubectl always does.
        with path.open("r+b") as file:
            file.write(content)
            file.truncate()


def _replace(path: Path, content: bytes) -> None:
    """Atomically replace a file's content, keeping its mode and owner."""
    old = path.stat()
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=".informer-")
    new = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if sys.platform != "win32":
                os.fchown(descriptor, old.st_uid, old.st_gid)
            new.chmod(stat.S_IMODE(old.st_mode))
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        new.replace(path)
    finally:
        new.unlink(missing_ok=True)


def _with_tokens(content: bytes, user: str, tokens: Mapping[str, str], in_place_of: str | None) -> bytes | None:
    """Return the kubeconfig's content with the new tokens, or None if it no longer has the old refresh token."""
    document = kube_yaml.load(content, TEXT_KEYS)
    try:
        position = next(n for n, one in enumerate(document["users"]) if isinstance(one, dict) and _is(one, user))
        path = ("users", position, "user", "auth-provider", "config")
        config = document["users"][position]["user"]["auth-provider"]["config"]
        if str(config["refresh-token"]) != in_place_of:
            return None
    except LookupError, TypeError, StopIteration:
        return None
    config.update(tokens)
    with suppress(LookupError, ValueError, yaml.YAMLError):
        text = content.decode()
        for name, token in tokens.items():
            text = _set(text, path, name, token)
        if kube_yaml.load(text, TEXT_KEYS) == document:
            return text.encode()
    # Editing the text in place failed, for example because it is UTF-16 or the token is a YAML alias. Serialize the
    # whole document instead. That loses the comments, as kubectl always does.
    is_json = content.lstrip().startswith(b"{")
    return (json.dumps(document, indent=2) if is_json else kube_yaml.dump(document)).encode()


def _is(entry: Mapping[str, Any], name: str) -> bool:
    return str(entry.get("name") or "") == name


def _set(text: str, path: tuple[str | int, ...], name: str, token: str) -> str:
    """Set the field `name` of the mapping at `path` by editing YAML or JSON text in place."""
    if text.startswith("\ufeff"):  # Set the byte order mark aside, because parsers differ in whether offsets count it.
        return text[0] + _set(text[1:], path, name, token)
    node: Any = next(yaml.compose_all(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)))
    for step in path:
        node = node.value[step] if isinstance(step, int) else _members(node)[step][1]
    members, quoted = _members(node), json.dumps(token)
    if name in members:
        value = members[name][1]
        start = value.start_mark.index
        old = text[start : value.end_mark.index].rstrip()  # The span of a block scalar includes its final line break.
        return text[:start] + (quoted if old else f" {quoted}") + text[start + len(old) :]
    before = members["refresh-token"][0].start_mark
    line_break = "\r\n" if "\r\n" in text else "\n"
    member = f'"{name}": {quoted}, ' if node.flow_style else f"{name}: {quoted}{line_break}{' ' * before.column}"
    return text[: before.index] + member + text[before.index :]


def _members(node: Any) -> dict[str, tuple[Any, Any]]:
    return {key.value: (key, value) for key, value in node.value}
