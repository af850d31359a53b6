"""`scan --error`: from the error of any controller to the object that causes it.

`log` cuts a log into records, and `decoders` reads `Clues` from each. `suspects` finds the values of an object that fit them,
`survey` collects those during an ordinary scan, and `evidence` decides for each place whether its values are bad, possible or good.
"""

from __future__ import annotations
