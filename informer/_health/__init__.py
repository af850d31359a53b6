"""Reports an informer's health as a snapshot, as probe responses and as Prometheus metrics."""
