"""The notifications that the subscribers of a `Quarantine` receive."""

from enum import StrEnum

from attrs import frozen

from informer._core.invalid.quarantined import QuarantinedObject


class Transition(StrEnum):
    """The way in which a quarantine entry has changed.

    Attributes:
        ADDED: The object was quarantined.
        CHANGED: The object is still invalid, and its problems, finalizers or deletion timestamp have changed.
        RECOVERED: The object is valid again.
        DELETED: The object was deleted or no longer matches the selectors. A watch cannot tell these two apart.
    """

    ADDED = "added"
    CHANGED = "changed"
    RECOVERED = "recovered"
    DELETED = "deleted"


@frozen
class QuarantineChange:
    """The notification that a subscriber of a `Quarantine` receives.

    Attributes:
        transition: How the entry has changed.
        entry: The current entry, or the last one if the object has recovered or was deleted.
    """

    transition: Transition
    entry: QuarantinedObject
