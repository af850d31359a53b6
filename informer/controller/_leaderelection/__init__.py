"""Leader election with a Lease, so that only one of several replicas is active."""
