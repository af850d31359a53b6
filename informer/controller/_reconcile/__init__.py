"""One reconcile: its `Context`, its reads, and the wait until the caches have seen its writes."""
