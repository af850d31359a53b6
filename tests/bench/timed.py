"""`python -S timed.py FILE COMMAND ...`: run a command, and write its time, CPU time and peak memory to a JSON file.

Linux counts a parent's memory in the peak of its child, so a command must be started from a small process like this one.
"""

import json
import os
import signal
import sys
import time

if __name__ == "__main__":
    file, *command = sys.argv[1:]
    signal.signal(signal.SIGINT, lambda *_: None)  # Ctrl-C goes to the process group, and should end only the command
    began = time.monotonic()
    _, status, used = os.wait4(os.posix_spawnp(command[0], command, os.environ), 0)
    figures = {
        "seconds": round(time.monotonic() - began, 3),
        "cpu_seconds": round(used.ru_utime + used.ru_stime, 3),
        "megabytes": round(used.ru_maxrss * 1024 / 1e6, 1),
    }
    with open(file, "w") as out:  # noqa: PTH123 - pathlib would make this process larger
        json.dump(figures, out)
    sys.exit(os.waitstatus_to_exitcode(status))
