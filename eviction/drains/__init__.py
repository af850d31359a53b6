"""Whole drains: `drain` loops over the steps of a `Drainer`.

A step reads a node and its pods (send/reader), sees which have to go (decide/node_state), decides which to ask now
(decide/budget_queue), asks them (send/evictor), waits for their volumes (send/volumes), and reports (progress). Informers say when
the next step is worth it (send/watches).
"""

import importlib
import sys

# The module path of earlier releases.
commands = sys.modules["eviction.drains.commands"] = importlib.import_module("eviction.drains.drain")
