"""Finds the object that causes a decoding error in another controller's log. This implements `scan --error`.

1. Read the log. `log` splits it into records. `decoders`, with `names` and `context`, extracts `Clues` from each
   error, and `mentions` identifies a kind that the record names elsewhere.
2. Search the cluster. `plan` chooses the resources, `suspects` finds the values in an object that match the clues,
   and `survey` collects those values during a scan.
3. Decide. `evidence` weighs the CRD's schema, the other objects (`peers`) and naming `conventions`, and gives each
   suspect field one of the verdicts in `findings`.

The *trail* of an error is the field path as the decoder printed it, which is often incomplete. Its *fault* is the
kind of `--check` that the value fails.
"""
