"""Derived timeouts, and the details of the messages about a faulty source."""

import pytest

from informer import ApiError, ListOptions, Page
from informer._listerwatcher import paging, storage_errors, timeouts
from tests.degraded.support import WIDGETS, Scripted
from tests.listerwatcher.test_list_watch import scripted


def test_idle_timeout_grows_with_the_number_of_watches():
    """When one API client has many watches open, a watch that receives no data should wait longer before reconnecting.
    This keeps idle watches from flooding the server with reconnections.
    """
    assert timeouts.watch_silence(100) - timeouts.watch_silence(0) == 20


def test_longest_watch_matches_the_threshold_of_the_stale_alert():
    """When `watch_timeout` has its default, the maximum lifetime of a watch (`longest_watch`) should be 630 s, because
    the Prometheus alert for a stale cache assumes that value.
    """
    assert timeouts.longest_watch(timeouts.WATCH) == 630


async def test_single_nameless_item_is_logged_without_a_count(caplog):
    """When a user's list function returns exactly one item without a name, `ListWatch` should log one message about
    that item, with no count of further nameless items.
    """
    await scripted(None).list(ListOptions())
    (message,) = caplog.messages
    assert "more in this page" not in message


@pytest.mark.parametrize(("name", "shown"), [("", str(WIDGETS)), ("shop", "shop")])
async def test_repeated_continue_token_error_says_what_was_being_listed(name, shown):
    """When the server repeats a continue token, pagination should fail with an ApiError that says what was being
    listed: the resource, or a display name if the caller gave one.
    """
    source = Scripted(*[Page([], "1", "token")] * 2)
    with pytest.raises(ApiError, match=f"list {shown}: "):
        _ = [page async for page in paging.pages(source, ListOptions(), [].append, name=name)]


def test_storage_key_of_a_cluster_scoped_object_has_no_namespace():
    """When a server error quotes the etcd key of a cluster-scoped object, such as "/registry/minions/node-1",
    `named_objects` should return "node-1", without a namespace.
    """
    error = ApiError('list nodes: unable to transform key "/registry/minions/node-1": no matching key', status=500)
    assert list(storage_errors.named_objects(error, namespaced=False)) == ["node-1"]
