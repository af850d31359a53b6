"""Tasks, threads and timers."""
