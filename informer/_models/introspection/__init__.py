"""Describe a class in one form, whichever library made it."""
