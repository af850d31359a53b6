"""Tell people how reconciles end, and which work is stuck: in the log, in metrics and in Events."""
