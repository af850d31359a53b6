"""Drain whole nodes. `drain` cordons the nodes and then calls `Drainer.step` for each of them until it is drained.

One step of one node does the following:

1. Read the node and list its pods, if that is due (`send/reader.py`).
2. Work out which pods must be evicted, which are terminating and which may stay (`decide/node_state.py`).
3. Hold back the pods that have to be evicted after the others (`decide/ordering.py`).
4. Queue the remaining pods at their PodDisruptionBudgets (PDBs), and choose those that can be evicted now
   (`decide/scheduler.py`, `decide/budget_queue.py`).
5. Send the evictions, and record the responses (`send/evictor.py`).
6. Once the pods are gone, wait for their volumes to detach (`send/volumes.py`).
7. Report the node's state, and when the next step is due (`decide/report.py`, `progress.py`).

Between steps, informers apply changes to pods, nodes and PDBs, and wake a node that can continue (`send/watches.py`).
Unless a comment says otherwise, a time is a reading of the event loop's clock in seconds.
"""
