"""From the error of any controller to the object that causes it: the work behind `scan --error`.

Reading: `log` cuts a log into records, and `decoders`, with `names` and `context`, reads `Clues` from each.
Searching: `plan` chooses the resources, `suspects` finds the values of an object that fit, and `survey` collects them during a scan.
Judging: `evidence` weighs the schema, `peers` and `conventions`, and gives each place one of the verdicts of `findings`.
"""

from __future__ import annotations
