"""Write an instance back, so that a request changes only what the caller has changed."""
