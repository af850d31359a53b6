"""Rewrite `metadata.managedFields`, so that an apply can remove fields that another field manager has set."""
