pytest_plugins = ["informer.testing.pytest_plugin"]
