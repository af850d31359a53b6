"""The `ListerWatcher` protocol between a source of objects and a cache, the rules that all sources share, and
`ListWatch`.
"""
