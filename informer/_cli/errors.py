"""Formats the command line's error messages. Each is one line, which usually ends with what to try next."""

from informer._cache.pagination import BROKEN_RESPONSE_REASONS
from informer._core.errors import ApiError
from informer._core.invalid.problems import excerpt
from informer._listerwatcher.storage_errors import is_storage_error

CHUNK_SIZE_ADVICE = "if a page takes longer than the server or a proxy allows, lower --chunk-size (the default is 500)"
_LONGEST = 1000


class CommandError(Exception):
    """A command cannot proceed. The message is printed as one line, and the exit code is 2."""


def one_line(text: object) -> str:
    """Return untrusted text as one truncated line without terminal control characters."""
    return excerpt(" ".join(str(text).split()), _LONGEST)


def explain(error: ApiError, server: str) -> str:
    """Format an API error, with advice if it is a common one. `server` is the result of `cluster_name`."""
    answer = one_line(error) + (f", says {server}" if error.status else "")
    match error.status:
        case 401:
            return f"{answer}; log in again, or choose another user with --context"
        case 403:
            return f"{answer}; ask for the right to list and watch, or try one namespace with -n"
        case 400:
            return f"{answer}; check the selectors"
        case 429 | 503:
            return f"{answer}; the server is busy or starting: try again in a minute"
    if error.reason in {"ConnectionError", "Timeout"}:
        cause = one_line(error).replace("request_timeout", "--request-timeout")
        return f"cannot reach {server}: {cause}; check the server's address, the network, and --context"
    if error.reason == "UnreadableAnswer":
        return f"{one_line(error)}; is {server} really a Kubernetes API server, and no proxy or login page?"
    return answer


def explain_list(error: ApiError, server: str) -> str:
    """Format the error of one of `scan`'s lists as `explain` does, and name `--chunk-size` if that flag may help."""
    message = explain(error, server)
    if not may_need_smaller_pages(error):
        return message
    separator = " " if message.endswith("?") else "; "
    return f"{message}{separator}{CHUNK_SIZE_ADVICE}"


def may_need_smaller_pages(error: ApiError) -> bool:
    """Return whether a list got no readable response, or a 504 that has no other known cause.

    It does not matter whether the response had begun. At its own deadline, the API server often closes the connection
    instead of sending a 504.
    """
    if error.version_too_large or is_storage_error(error):
        return False
    return error.status == 504 or error.reason in BROKEN_RESPONSE_REASONS
