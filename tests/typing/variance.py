"""The variance of a type parameter is inferred, so a new member of a class could silently make these fail."""

import informer


def changes_are_covariant(change: informer.Change[bool]) -> informer.Change[int]:
    return change


def events_are_covariant(event: informer.Event[bool]) -> informer.Event[int]:
    return event


def pages_are_covariant(page: informer.Page[bool]) -> informer.Page[int]:
    return page


def sources_are_covariant(source: informer.ListerWatcher[bool]) -> informer.ListerWatcher[int]:
    return source


def degraded_sources_are_covariant(source: informer.DegradedListerWatcher[bool]) -> informer.DegradedListerWatcher[int]:
    return source
