"""Decide what a log record, an error or a report may quote."""
