"""Whole drains: `drain` (commands) loops over the steps of a `Drainer` (drainer).

A step reads a node and its pods (reader), decides which have to go (node_state), evicts them (evictor) when the node has its turn
(budget_queue), and reports (progress). Informers say when the next step is worth it (watches). `cluster` has the requests.
"""
