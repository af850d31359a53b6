"""What a user finds on a class of the library."""

import functools
import inspect
import re


def members(cls):
    """Methods, properties and attributes without an underscore, also those that only a method sets."""
    ours = [base for base in cls.__mro__ if base.__module__.partition(".")[0] in {"informer", "eviction"}]
    return {name for base in ours for name in _own(base) if not name.startswith("_")}


@functools.cache
def _own(cls):
    methods = [one for one in vars(cls).values() if inspect.isfunction(one)]
    # attrs generates methods that have no file.
    source = "".join(inspect.getsource(one) for one in methods if one.__code__.co_filename.endswith(".py"))
    return {*vars(cls), *re.findall(r"^\s+self\.(\w+)(?:: [^=\n]+)? = ", source, re.MULTILINE)}
