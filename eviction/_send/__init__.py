"""Code that sends eviction requests, for a single pod or for all the given pods of a node."""
