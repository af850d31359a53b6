"""Turn a write call of a reconcile function into requests to the API server.

Each write method of `Context` builds a `Verb` (see `verbs/`) and passes it to `pipeline.execute`. Every verb goes
through the same five stages, and each stage has a folder:

1. `encode/` turns the caller's dicts and model instances into a JSON body.
2. `noop/` skips the request if the cache shows that it would change nothing. If in doubt, the request is sent.
3. `ownership/` checks that the operator may write the object, and that no owner reference in the body would make the
   garbage collector delete it. It also checks that no list in the body would erase another client's items.
4. `send/` sends the request, provided that this process is still the leader.
5. `record/` remembers the write. The next reconcile uses that record to skip the same write, to back off if another
   controller keeps reverting it, and to warn if reconciles trigger each other in a hot loop.

Stages 2 to 4 work on a *base*: the state of the object that the write is planned against, usually the cached object.
Where a decision depends on the base, the request carries the base's resourceVersion as a precondition (optimistic
concurrency). A stale base then causes 409 Conflict, and the stages are repeated on the live object.

Read `pipeline.py` first, then `verb.py`, which lists what a verb can supply. These two call into the stages' folders,
which know nothing of verbs. The other modules support the stages:

- `reconcile_writer.py` holds the state that the writes of one reconcile share. Its parts are `states/`, which defines
  and tracks the known states of each object, and `calls.py`, which orders and times the calls.
- `managed_fields.py` reads `metadata.managedFields`, and `migration/` rewrites them for `take_fields_of`.
- `conditions.py` merges `status.conditions`.
- `events.py` writes Events. They are sent in the background and do not pass through the pipeline.
"""
