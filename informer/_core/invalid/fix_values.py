"""Shell code that puts the user's `$VALUE` into the JSON patch of a fix command.

Every form stops the command with a message while the variable is unset. There are two kinds of form:

- A plain expansion, `${VALUE:?message}`, is short enough to read, but copies the value into the patch unchecked.
- A `printf | sed` pipeline escapes or validates the value, which no POSIX parameter expansion can do. Whatever the
  variable contains, the patch then sets one field to that value, or kubectl rejects it.

A value that is not a string always needs the pipeline. Unchecked, `1,"other":2` would set a second field. kubectl also
parses a JSON patch as YAML, in which `010` is octal and `1,000` would store `1`.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from informer._core.invalid.problems import FORMATS, JsonType, Problem

# Encloses the parts of a patch that the shell must expand. It cannot occur in JSON.
MARK = "\0"

# The `expected` of `--check required:FIELD`.
A_VALUE = "a value"

# A custom check may give no `expected_types`. These patterns recognise a type in its `expected`, such as `int | null`
# or `a number up to 9`.
_TYPE = r"(?:an? )?(?:array|bool|boolean|float|int|integer|list|null|number|object)"
_NUMBER = r"-?[0-9][0-9.e+-]*"
_NOT_A_STRING = re.compile(
    rf"{_TYPE}(?: (?:\||or) {_TYPE})*(?:(?: of length)? [<>]?=? ?{_NUMBER}| that's a multiple of {_NUMBER})?"
    rf"|a number (?:from|up to) {_NUMBER}|a multiple of {_NUMBER}|at (?:least|most) [0-9]+ (?:items|members)"
)
_MENTIONS_A_TYPE = re.compile(rf"\b{_TYPE}\b")

# Characters to drop from the message in `${VALUE:?message}`, because a shell might expand them or end the word there.
_UNSAFE_IN_MESSAGE = re.compile(r"[^A-Za-z0-9 ,.:;=_/%+<>|()-]")
_MESSAGE_LENGTH = 160

# The rest are scripts and patterns for `sed -E`.
# Escapes quotes and backslashes. YAML would turn a line break into a space, so a control character or a second line
# gets an invalid escape, which makes kubectl reject the patch.
_ESCAPE = r"s/[\"]/\\&/g;s/[[:cntrl:]]/\\?/;2s/^/\\?/"
_QUOTE = f'{_ESCAPE};s/.*/"&"/'
_JSON: Mapping[JsonType, str] = {
    "string": r'"([^\"]|\\.)*"',
    "integer": r"0|-?[1-9][0-9]*",
    "number": r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?",
    "boolean": "true|false",
    "array": r"\[.*]",
    "object": r"\{.*}",
}
# The numbers that the API server returns as they were typed: integers that fit into 64 bits, and decimals that Go
# prints unchanged. Go drops trailing zeros, and uses an exponent below 0.000001.
_LOSSLESS_NUMBER = (
    r"0|-?([1-9][0-9]{0,17}|[1-8][0-9]{18}|9[01][0-9]{17})"
    r"|-?([1-9][0-9]*\.[0-9]*[1-9]|0\.0{0,5}([1-9][0-9]*)?[1-9])"
)
# A decimal with more than 15 significant digits, which a float may round.
_LONG_DECIMAL = r"^-?(0\.0*[1-9][0-9]{15,}|[1-9][0-9.]{16,})$"
# Reduces exactly one JSON value to `0`: first every scalar, then the lists and objects from the inside out. These are
# separate scripts because BSD sed does not end a label at a semicolon.
_REDUCE = (
    rf"s/{_JSON['string']}|{_JSON['number']}|true|false|null/0/g;s/[[:space:]]//g",
    ":a",
    r"s/\[(0(,0)*)?]|\{(0:0(,0:0)*)?}/0/g",
    "ta",
)


class NewValue(NamedTuple):
    """The new value of one field in a patch.

    Attributes:
        json: The JSON of the value, in which shell code is enclosed in `MARK`.
        guard: For a pipeline, an expansion that stops the command if the variable is unset. The caller must place it
            outside the patch, because a failure inside `$(...)` ends only the subshell. Empty for a plain expansion.
    """

    json: str
    guard: str = ""


def for_scripts(problem: Problem, variable: str) -> NewValue:
    """Return the value as `QuarantinedObject.fix_commands()` writes it.

    That is a `sed` pipeline, except for a duration, quantity or timestamp string, which needs no escaping.
    """
    message = _message(problem)
    if _is_string_only(problem) and problem.expected in FORMATS:
        return NewValue(f'"{_expansion(variable, message)}"')
    if problem.expected_types == ("string",) and problem.expected == A_VALUE:
        # The type may be unknown on another cluster, where a script must write `VALUE='"5"'`. Accept that here too.
        script = f"${{/^{_JSON['string']}$/q;}};{_QUOTE}"
        return NewValue(_pipeline(variable, script), f"${{{variable}:?{message}}}")
    if _is_string_only(problem):
        return NewValue(f'"{_pipeline(variable, _ESCAPE)}"', f"${{{variable}:?{message}}}")
    if may_be_string_or_other(problem):
        hint = "text that looks like JSON needs its double quotes"
        return NewValue(_json_or_string(variable, problem), f"${{{variable}:?{message}; {hint}}}")
    # Join all lines, and print them unchanged if they are one JSON value. Otherwise print `@`, which can start a value
    # in neither JSON nor YAML.
    validated = _pipeline(variable, "1h;1!H;$!d;g", *_REDUCE, "/^0$/{g;q;};s/.*/@/")
    return NewValue(validated, f"${{{variable}:?{message}}}")


def for_people(problem: Problem, variable: str) -> NewValue | None:
    """Return a plain expansion if the value is a string that never needs escaping, and otherwise None."""
    if _is_string_only(problem) and (problem.expected_is_plain or problem.expected in FORMATS):
        return NewValue(f'"{_expansion(variable, _message(problem))}"')
    return None


def may_be_string_or_other(problem: Problem) -> bool:
    """Return whether both a string and another JSON type may be valid, as in an IntOrString."""
    types = _types(problem)
    return "string" in types and len(types) > 1


def _is_string_only(problem: Problem) -> bool:
    return _types(problem) == ("string",)


def _types(problem: Problem) -> tuple[JsonType, ...]:
    """Return the expected types, or a guess from `expected` if the check gave none.

    In a guess, `number` stands for any type other than string.
    """
    if problem.expected_types:
        return problem.expected_types
    if _NOT_A_STRING.fullmatch(problem.expected):
        return ("number",)
    if not problem.expected or _MENTIONS_A_TYPE.search(problem.expected):
        return ("string", "number")
    return ("string",)


def _json_or_string(variable: str, problem: Problem) -> str:
    """Return a pipeline that passes on JSON of an expected type, and quotes any other input as a string."""
    types = problem.expected_types or tuple(_JSON)
    keep = f"${{/^(null|{'|'.join(_JSON[name] for name in types)})$/q;}}"
    if set(problem.expected_types) == set(_JSON):
        # Any type would do, so `1.30` may well be a version. Keep a number only if nothing of it would be lost.
        others = "|".join(_JSON[name] for name in types if name not in {"integer", "number"})
        # Of the values with a dot, long decimals fall through and are quoted.
        keep = f"${{/^(null|{others}|{_LOSSLESS_NUMBER})$/{{/\\./!q;/{_LONG_DECIMAL}/!q;}};}}"
    if "array" in types or "object" in types:
        # Their patterns only look at the outer brackets, so they also match `[1],"other":[2]`.
        return _pipeline(variable, "h", *_REDUCE, f"/^0$/{{g;{keep};}};g;{_QUOTE}")
    return _pipeline(variable, f"{keep};{_QUOTE}")


def _message(problem: Problem) -> str:
    words = _UNSAFE_IN_MESSAGE.sub("", problem.expected)[:_MESSAGE_LENGTH].split()
    return " ".join(words) or "a valid value"


def _expansion(variable: str, message: str) -> str:
    return f"{MARK}${{{variable}:?{message}}}{MARK}"


def _pipeline(variable: str, *scripts: str) -> str:
    """Return shell code that passes a variable through `sed`.

    If `sed` is missing, the code prints a stray quote that invalidates the patch. Otherwise the patch would store an
    empty value.
    """
    arguments = f"'{scripts[0]}'" if len(scripts) == 1 else " ".join(f"-e '{script}'" for script in scripts)
    return rf"""{MARK}$(printf '%s\n' "${{{variable}:?}}" | sed -E {arguments} || echo \"){MARK}"""
