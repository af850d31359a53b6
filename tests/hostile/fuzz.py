"""Coverage-guided fuzzing of everything that reads bytes: `nox -s fuzz -- -max_total_time=600`; no part of the ordinary tests.

atheris is Google's libFuzzer for Python; it is a wheel for Linux and some Pythons only, hence a session of its own.
"""

import logging
import sys

import atheris

sys.set_lazy_imports_filter(lambda importer, *_: not importer.startswith("informer._client"))  # to instrument them too
with atheris.instrument_imports(include=["informer"]):
    from tests.hostile.targets import TARGETS


def one_input(data: bytes) -> None:
    """The first byte chooses the target that reads the others."""
    if data:
        [*TARGETS.values()][data[0] % len(TARGETS)](data[1:])


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    atheris.Setup(sys.argv, one_input)
    atheris.Fuzz()
