"""The kinds of write that `Context` offers, each a subclass of `Verb` that supplies only what is special about it.

To add a verb:

1. Subclass `Verb` in a new file here. Encode the body in the constructor, with `encode_object` or
   `encode_patch`, and implement `request`, which returns a `Request` from `send/request.py`. The constructor gets the
   `ReconcileWriter` of the `Context`, and a key from its `key_of`. For a patch, subclass `MergePatch`, which already
   detects no-ops, sends the preconditions and retries conflicts. Otherwise three things are your job:
   - `intended(base)` must return the written fields as they would be after the write, in the shape of the object. The
     owner check and the detection of write fights and hot loops read it. The default returns the body, so override it
     if the payload has another format. The owner check may drop references, so send those in `attempt.body`.
   - `request` must send the base's uid as a precondition. Otherwise a recreated object of the same name is written too.
   - `digest` identifies the write across reconciles. Use `hash(canonical_json(body))`.
2. Add a method to `Context` that passes the verb to `pipeline.execute`. If the verb sends a new kind of request, teach
   it to the fake API server, and check that `role()` grants what the request needs.
3. Override other methods of `Verb` only where the default is wrong. By default the request is always sent and an error
   is raised to the caller. The owner check, the leader check, the wait for the caches, the metrics, the backoff in a
   write fight and the hot-loop warning need no code. The last two compare the response with the base, so they need an
   informer of the resource.
4. Test it with `tests/controller/writes/stepping.py`. If it can skip a request, also add it to `judge.py`, which
   compares the operator with a client that skips nothing.

The smallest example is `Trial` in `tests/controller/writes/test_new_verb.py`, and `create.py` is a complete one.
`json_patch.py` shows a payload that is not shaped like the object. It predicts the result with
`_codec/json_patch.py`, which the fake API server uses too, and which a test compares with the real server.
`edit.py` shows a body that is computed anew for each attempt.
"""
