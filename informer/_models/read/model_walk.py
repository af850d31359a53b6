"""Walk the positions of a model in the same way, whether our shapes or pydantic's nodes describe them."""

from collections.abc import Iterator, Sequence
from graphlib import CycleError, TopologicalSorter

from informer._models.builders.class_shape import ClassShape
from informer._models.builders.converters import Converted
from informer._models.builders.unions import alternatives
from informer._models.pydantic.models import PydanticShape
from informer._models.pydantic.nodes import Node
from informer._models.shapes.base import Collection, LeafKeyedMap, Shape

type Position = Shape | Node


def readers_of(position: Position | None) -> Sequence[Position]:
    """Return the positions behind unions and wrappers that read the same JSON value."""
    match position:
        case None:
            return []
        case Converted(declared=inner) | PydanticShape(root=inner):
            return readers_of(inner)
        case LeafKeyedMap():
            return [position, position.with_string_keys]
        case Shape() if (branches := alternatives(position)) != [position]:
            return [reader for branch in branches for reader in readers_of(branch)]
        case _:
            return [position]


def members_of(position: Position, step: str | int | None) -> Iterator[tuple[Position, bool]]:
    """Yield the position of the member at a key or index, or of all members for None, and whether it is secret."""
    if isinstance(position, ClassShape):
        for field in position.fields if step is None else position.spelled_like(str(step)):
            yield field.shape, field.attribute.is_secret
    if isinstance(position, Node):
        for key, node in position.fields.items():
            if step in {None, key}:
                yield node, key in position.secret_keys
        if position.has_secret_extras and step not in position.fields:
            yield position, True
    if isinstance(position, Collection | Node) and position.item:
        yield position.item, False


def positions_in(root: Position) -> Iterator[Position]:
    """Yield each position at or below `root` once."""
    seen: set[Position] = set()
    pending = [root]
    while pending:
        for position in readers_of(pending.pop()):
            if position not in seen:
                seen.add(position)
                yield position
                pending += [member for member, _ in members_of(position, None)]


def is_recursive(root: Position) -> bool:
    """Return whether a position at or below `root` contains itself, so that the model reads JSON of any depth."""
    graph = {
        position: [reader for member, _ in members_of(position, None) for reader in readers_of(member)]
        for position in positions_in(root)
    }
    try:
        TopologicalSorter(graph).prepare()
    except CycleError:
        return True
    return False
