"""The reads of a `Context` that go to the API server: one object (`live_object`), and a kind's resource (`manifests`)."""
