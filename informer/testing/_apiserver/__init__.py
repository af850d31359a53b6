"""The implementation of `FakeApiServer`. Import public names from `informer.testing`, not from here."""
