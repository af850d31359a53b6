"""Whole drains: `drain` (commands) loops over the steps of a `Drainer` (drainer).

A step reads a node and its pods (reader), sees which have to go (node_state), decides which to ask now (budget_queue, fed by
turns), asks them (evictor), waits for their volumes (volumes), and reports (progress). Informers say when the next step is
worth it (watches). `cluster` has the requests.
"""
