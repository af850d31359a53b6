import pytest

collect_ignore = ["programs"]
pytest.register_assert_rewrite("tests.released.manual.scenarios")
