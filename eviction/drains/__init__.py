"""Whole drains: `drain` (commands) loops over a `Drainer` (drainer), whose steps call `evict_node`.

A step reads a node and its pods (cluster), decides what has to go (node_state) and which node may use a budget (budget_queue), and
reports it (progress). Informers say when the next step is worth it (watches).
"""
