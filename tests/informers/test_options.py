"""Rules that hold for every field of `InformerOptions`."""

import pytest
from attrs import fields_dict

from informer import InformerOptions


@pytest.mark.parametrize("name", fields_dict(InformerOptions))
def test_option_missing_from_a_pickle_has_its_default(name):
    """When InformerOptions were pickled by an older release that lacked an option, that option should have its default
    value after unpickling.
    """
    state = InformerOptions().__getstate__()
    del state[name]
    loaded = InformerOptions.__new__(InformerOptions)
    loaded.__setstate__(state)
    assert loaded == InformerOptions()
