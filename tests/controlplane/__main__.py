"""A Kubernetes control plane for the tests, on free ports of the loopback interface."""

import argparse
import signal
import sys
from pathlib import Path

from tests.controlplane import find_programs, start, stop

parser = argparse.ArgumentParser(prog="python -m tests.controlplane", description=__doc__)
verbs = parser.add_subparsers(dest="verb", required=True)
verbs.add_parser("start", help="print the kubeconfig's path once all is ready").add_argument("directory", type=Path)
verbs.add_parser("stop", help="end the processes; the data stays").add_argument("directory", type=Path)
verbs.add_parser("kubectl", help="print the path of the kubectl that comes with it")
options = parser.parse_args()

for number in (signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, signal.default_int_handler)  # so that `start` cleans up
try:
    if options.verb == "start":
        print(start(options.directory))
    elif options.verb == "stop":
        stop(options.directory)
    else:
        print(find_programs()["kubectl"])
except RuntimeError as error:
    sys.exit(str(error))
except KeyboardInterrupt:
    sys.exit(130)
