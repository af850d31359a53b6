"""One replica of several that share the work, as a process: prints each change of its widgets; `test_shards_real` starts several.

`python -m tests.real.replica KUBECONFIG GROUP INDEX TOTAL INITIAL_LIST`
"""

import asyncio
import json
import sys
from typing import Any

from kubernetes_asyncio.config import new_client_from_config

from informer import Added, Change, InformerFactory, InformerOptions, KubeObject, Removed, Resource, Shard, Updated


def report(change: Change[KubeObject]) -> None:
    """Print what has changed: the word, the name, and the number in its spec."""
    match change:
        case Added(obj) | Removed(obj) | Updated(_, obj):
            print(json.dumps([type(change).__name__, obj.name, obj["spec"]["number"]]), flush=True)


async def main(kubeconfig: str, group: str, index: str, total: str, initial_list: Any) -> None:
    """Follow the widgets of one shard until killed."""
    options = InformerOptions(initial_list=initial_list)
    async with await new_client_from_config(kubeconfig, persist_config=False) as api:
        async with InformerFactory(api, options=options) as factory:
            shard = Shard(int(index), int(total))
            widgets = factory.informer(Resource(group, "v1", "widgets", kind="Widget"), shard=shard)
            widgets.add_handler(on_change=report)
            await factory.stopped()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
