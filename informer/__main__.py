"""`python -m informer`: see `informer._cli`."""

import sys

from informer._cli.main import main as _main


def main() -> int:
    """Run the command line and return the exit code."""
    try:
        return _main()
    except KeyboardInterrupt:  # Ctrl-C arrived before or after the part of `_main` that handles it
        return 130


if __name__ == "__main__":
    sys.exit(main())
