"""Runs one `Context.edit` with a model against the fake server."""

from tests.controller.operating import WEBSITES, once, website
from tests.controller.writes.stored_instances import replaced
from tests.models.reading import REQUIRED, make


async def edited(server, spec_class, spec, change):
    """Return the stored spec after an edit. `change` returns a new spec, or changes it in place and returns None."""
    server.create(WEBSITES, website() | {"spec": spec})
    model = make("attrs", spec=(spec_class, REQUIRED))

    def change_site(site):
        return replaced(site, spec=change(site.spec) or site.spec)

    return (await once(server, lambda _, context: context.edit(WEBSITES, "a", change_site, model=model)))["spec"]


def setting(**fields):
    return lambda spec: replaced(spec, **fields)
