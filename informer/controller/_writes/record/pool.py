"""Tell a create that replaces a lost object from one that repeats itself.

A controller that keeps a pool of workers creates the same body whenever one of them goes away. That looks like a write
fight, but a backoff would only let the pool shrink. A repeated create is therefore justified by a *vacancy*: an object
with the same `generateName` that lived for a while, and that has since been deleted or begun to terminate.

An object that dies at once leaves no vacancy, and neither does one that is still there. So the backoff remains for a
crash loop, and for a reconcile function that never counts its objects, as long as those objects stay.

If the surplus objects of such a function are deleted later, they do leave vacancies, and its rate of creates grows. That
cannot be prevented here. Until its pool is full, a correct function that creates one object per reconcile does exactly
the same, and without the vacancies it would never fill that pool.
"""

from collections.abc import Set as AbstractSet

from attrs import Factory, define

MIN_LIFETIME_SECONDS = 3.0
"""An object that is gone sooner than this after its creation has died at once."""


@define(eq=False)
class Pool:
    """The objects that one reconciled key keeps creating from one body.

    Attributes:
        revision: The `spec_revision` of the reconciled object at the last reconcile that created one of them.
    """

    revision: int
    _created_at: dict[str, float] = Factory(dict)  # by key, for the objects that were alive at the last count
    _newest: set[str] = Factory(set)  # the keys that were added since the last count
    _vacancies: int = 0
    _spec_changed: bool = False

    @property
    def keys(self) -> AbstractSet[str]:
        """The keys of the objects that are not known to be lost."""
        return self._created_at.keys()

    def add(self, key: str, now: float) -> None:
        """Note a new object that a cache will show."""
        self._created_at[key] = now
        self._newest.add(key)

    def count(
        self, alive: AbstractSet[str], revision: int, *, now: float, last_create: float, quiet_seconds: float
    ) -> None:
        """Turn the objects that were lost since the last count into vacancies. Call this once per reconcile.

        Args:
            alive: The keys of the objects that exist and are not terminating.
            revision: The `spec_revision` of the reconciled object.
            now: The event loop's time.
            last_create: When the previous reconcile created an object. An object of unknown age is at least that old.
            quiet_seconds: The time since that create, or since the end of the backoff that followed it.
        """
        lost = self._created_at.keys() - alive
        # We do not see when an object dies during a backoff. If none of the newest has survived it, assume the worst.
        # Otherwise every backoff would make the objects of a crash loop look old.
        if quiet_seconds < MIN_LIFETIME_SECONDS and self._newest <= lost:
            lost -= self._newest
        self._vacancies += sum(now - self._created_at[key] >= MIN_LIFETIME_SECONDS for key in lost)
        self._created_at = {key: self._created_at.get(key, last_create) for key in alive}
        self._newest = set()
        self._spec_changed = revision != self.revision
        self.revision = revision

    def justifies_create(self) -> bool:
        """Use up a vacancy and return True. Without one, return whether an edit of the spec may ask for more objects."""
        if self._vacancies:
            self._vacancies -= 1
            return True
        return self._spec_changed
