"""Combines a source, its checks and a cache into an informer, and shares informers through a factory."""
