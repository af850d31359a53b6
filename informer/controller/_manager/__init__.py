"""Run a whole operator: its lifecycle, its signals, its HTTP server and the tasks of its leader."""
