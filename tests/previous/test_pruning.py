"""Which tests of a release count as users' programs."""

import pytest

from tests.previous.pruning import Suite

RELEASE = {
    "docs/reference/cache.md": "From `informer`:\n\n| Name | Description |\n|---|---|\n| `Lister` | Reads a `Store`. |\n",
    "informer/__init__.py": "from informer.cache import Lister\n__all__ = ['Lister']",
    "informer/cache.py": "class Store: ...\nclass Lister:\n    def get(self): return self._store",
    "tests/support.py": "from informer.cache import Lister, Store\ndef full(): return Store()\ndef view(): return Lister()",
    "tests/conftest.py": "from tests.support import full, view\ndef store(): return full()\ndef lister(): return view()",
}


@pytest.mark.parametrize(
    ("module", "is_kept"),
    [
        ("from informer import Lister\ndef test_it(): Lister().get()", True),
        ("from informer.cache import Lister, Store\ndef test_it(): Lister()", True),
        ("from tests.support import full, view\ndef test_it(): view()", True),
        ("def test_it(lister): lister._of_another_library", True),
        ("from informer.cache import Store as Kept\ndef test_it(): Kept()", False),
        ("from informer import cache\nSIZES = [cache.SIZE]\n@mark(SIZES)\ndef test_it(): ...", False),
        ("from .support import full\ndef test_it(): full()", False),
        ("def test_it():\n    from informer.cache import Store", False),
        ("def test_it(store): ...", False),
        ("@mark.usefixtures('store')\ndef test_it(): ...", False),
        ("def test_it(lister): lister._store", False),
        ("def test_it(monkeypatch): monkeypatch.setattr('informer.cache.SIZE', 1)", False),
    ],
)
def test_only_tests_that_use_internal_names_are_pruned(tmp_path, module, is_kept):
    """When a test from the previous release uses a non-public name, directly or indirectly, `Suite.prune` should remove
    that test and every import of the name, and keep tests that use only the public API.
    """
    for name, text in (RELEASE | {"tests/test_it.py": module}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert Suite(tmp_path).prune() == (is_kept, 1)
    assert ("def test_it" in (tmp_path / "tests/test_it.py").read_text()) == is_kept
    for file in (tmp_path / "tests").iterdir():
        assert "Store" not in file.read_text()
        compile(file.read_text(), file, "exec")
