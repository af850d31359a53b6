"""The reflector that lists and watches a source, the store that it fills, and the listers and handlers that use the
store.
"""
