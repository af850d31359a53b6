"""The states of objects that one reconcile knows. There are five, and each answers a different question.

What did the caller know? This decides which changes the caller can have meant.

- A *read* (`reads.py`) is a state that the caller has received: as its argument, or from a lister, `Context.get` or a write.
  `omissions.py` has the quarantined objects that the caller's listings have left out.
  `opaque_reads.py` has the reads whose content an informer's `decode` hides.
- A *baseline* (`baseline.py`) is a read plus the fields that this reconcile has written since. It leaves out what other
  clients have changed, so an instance differs from its baseline only where the caller has changed it.

What is stored? This decides whether a request is needed, and its precondition.

- `last_seen` (`observed_state.py`) is the last state that this reconcile was given or has got from the API server, even in
  response to a request that the caller knows nothing of. It never advances with a cache.
- `newest` is the newer of `last_seen` and the cached state, provided that it includes all writes of this process. It is
  *current* if a later change cannot go unnoticed, and only then may it be used to skip a write.
- The *base* (`Attempt.base`) is the state that one attempt of a write is planned against, usually `newest`.
  `own_changes.py` keeps each request that the server has accepted, with its response.

A state is *whole* if it lacks no field. A metadata-only informer, or an informer's `decode`, may leave fields out.
"""
