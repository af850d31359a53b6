"""Describe the attributes and the constructor of a class in one form, whichever library made the class.

`describe` dispatches to one function per kind: attrs, dataclass, msgspec Struct, TypedDict, and the classes that are
generated for the Kubernetes clients, such as `V1Pod`. To support another kind, add it to `is_class` and `describe`.
"""

import annotationlib
import builtins
import dataclasses
import re
import sys
import typing
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import date, datetime
from functools import lru_cache, partial
from importlib import import_module
from types import CellType, FunctionType, LazyImportType, SimpleNamespace
from typing import Any, Literal, Optional, TypeGuard

import attrs
import msgspec

from informer._core.arguments import signature_of
from informer._models.introspection import declarations
from informer._models.introspection.declarations import UnenforcedError
from informer._models.introspection.quantity_fields import QuantityText, quantity_keys
from informer._models.introspection.type_variables import is_qualifier

# The type names that occur in the `openapi_types` of a client's class, apart from the names of other classes.
_GENERATED_TYPES = {
    **{scalar.__name__: scalar for scalar in (str, int, float, bool, date, datetime)},
    "object": Any,
    "bytes": str,  # the clients keep the base64 string
    "bytearray": str,
}
_CONTAINER_CONVERTERS = (list, tuple, set, frozenset, dict, frozendict, sorted)
_TAG_ARGUMENT = "tag of the union"  # not an identifier, so it cannot collide with a real argument


@attrs.frozen(eq=False)
class Attribute:
    """One attribute, as its class declares it.

    Attributes:
        name: The name of the attribute.
        argument: The name of the constructor's argument. attrs drops a leading underscore, for example.
        key: The JSON key.
        hint: The resolved type of the constructor's argument.
        required: The constructor has no default for it.
        owner: The class or base class that has the annotation.
        key_is_derived: The class names no key, so `key` is the name in camelCase and other spellings are accepted too.
        converter: An attrs converter whose input type is unknown; see `converters`.
        validate: Runs the attrs converter and validator of only this attribute, given all the constructor's arguments.
        default: The default, or the library's object for a default factory. None if there is neither.
        is_secret: The attribute has `repr=False` or a type such as `SecretStr`, so its value is never quoted.
    """

    name: str
    argument: str
    key: str
    hint: Any
    required: bool
    owner: type = object
    key_is_derived: bool = False
    converter: Callable[[Any], object] | None = None
    validate: Callable[[Mapping[str, Any]], object] | None = None
    default: object = None
    is_secret: bool = False


@attrs.frozen
class Description:
    """The attributes of a class, and a function that creates an instance from them as keyword arguments."""

    attributes: Sequence[Attribute]
    construct: Callable[..., Any]


def is_generated(cls: object) -> bool:
    """Return whether `cls` is a class of a Kubernetes client, such as `V1Pod`."""
    return isinstance(cls, type) and hasattr(cls, "openapi_types") and hasattr(cls, "attribute_map")


def is_class(cls: object) -> TypeGuard[type]:
    """Return whether `describe` supports `cls`."""
    if not isinstance(cls, type):
        return False
    if issubclass(cls, msgspec.Struct):
        return not cls.__struct_config__.array_like  # that is a JSON array, which msgspec decodes like a tuple
    return is_generated(cls) or attrs.has(cls) or dataclasses.is_dataclass(cls) or _is_typed_dict(cls)


def describe(cls: type, local_classes: Mapping[str, type]) -> Description:
    """Describe a class.

    Args:
        cls: A class for which `is_class` is true.
        local_classes: Classes that its hints may name although they are not in its module.

    Raises:
        TypeError: A hint cannot be resolved, or the constructor cannot be called with the attributes.
    """
    if is_generated(cls):
        return _describe_generated(cls)
    declarations.refuse_pydantic_hooks(cls)
    if issubclass(cls, msgspec.Struct):
        return _describe_struct(cls, local_classes)
    if _is_typed_dict(cls):
        return _describe_typed_dict(cls, local_classes)

    list_attributes = _attrs_attributes if attrs.has(cls) else _dataclass_attributes
    attributes = list_attributes(cls, local_classes)
    _refuse_stray_attributes(cls)
    try:  # fails for a required InitVar, or for a custom `__init__` with other arguments
        signature_of(cls).bind(**{attribute.argument: None for attribute in attributes})
    except TypeError as error:
        raise TypeError(
            f"{cls.__name__} cannot be used as a model, because its constructor must accept exactly its attributes as"
            f" keyword arguments: {error}"
        ) from None
    return Description(attributes, cls)


@lru_cache(4096)
def camel(name: str) -> str:
    """Convert an attribute name to the key that Kubernetes would normally use: `node_name` becomes `nodeName`."""
    first, *others = name.strip("_").split("_")
    return first + "".join(word[:1].upper() + word[1:] for word in others)


# ---------------------------------------------------------------------- type hints


def resolve(hint: Any, scope: Mapping[str, Any]) -> Any:
    """Evaluate the quoted names in a hint."""
    # `get_type_hints` is the only public way to do this for nested names too, and it needs an annotated object.
    holder = type("Holder", (), {"__annotations__": {"it": hint}})
    return typing.get_type_hints(holder, {}, dict(scope), include_extras=True)["it"]


def _annotations(cls: type) -> Mapping[str, Any]:
    # By default, reading annotations evaluates all of them and may raise NameError.
    return annotationlib.get_annotations(cls, format=annotationlib.Format.FORWARDREF)


def hint_and_owner(cls: type, name: str, local_classes: Mapping[str, type]) -> tuple[Any, type]:
    """Return the resolved hint of one attribute, and the class or base class that annotates it.

    Hints are resolved one at a time, because the class's other annotations may name types that are imported only
    under TYPE_CHECKING.
    """
    for owner in cls.__mro__:
        try:
            annotations = _annotations(owner)
            if name in annotations:
                scope = _scope(owner, local_classes)
                annotations = _with_hidden_types(owner, annotations, vars(builtins) | scope)
                return resolve(annotations[name], scope), owner
        except Exception as error:  # noqa: BLE001 - a hint can be any expression
            raise TypeError(
                f"the type of {cls.__name__}.{name} cannot be resolved: {error}."
                " Define or import what it names at the top of the module, and not under TYPE_CHECKING"
            ) from None
    return Any, cls


def _with_hidden_types(cls: type, annotations: Mapping[str, Any], scope: Mapping[str, Any]) -> Mapping[str, Any]:
    """Evaluate the annotations of a class again if they name a type that one of its attributes or methods hides.

    Python looks in the class first, so it evaluates the type in `date: Optional[date] = None` to `Optional[None]`.
    """
    annotate = cls.__annotate__
    if not isinstance(annotate, FunctionType) or "__classdict__" not in annotate.__code__.co_freevars:
        return annotations
    cells = dict(zip(annotate.__code__.co_freevars, annotate.__closure__ or (), strict=True))
    members = cells["__classdict__"].cell_contents  # the namespace in which Python looks first (PEP 649)

    def hides_a_type(name: str, member: Any) -> bool:
        if isinstance(member, type) or typing.get_origin(member):
            return False  # the class has its own type of that name
        if name not in annotations and not hasattr(member, "__get__"):
            return False  # neither an attribute nor a method has that name
        outer = scope.get(name)
        if isinstance(outer, LazyImportType):
            outer = outer.resolve()  # only this import, because another one may name an optional package
        # A decorator may have removed a default after it had hidden the type. The annotation then lacks that type.
        if name not in members and outer in declarations.parts(annotations.get(name)):
            return False
        return isinstance(outer, type)

    hidden = {name for name in annotate.__code__.co_names if hides_a_type(name, members.get(name))}
    if not hidden:
        return annotations
    cells["__classdict__"] = CellType({name: member for name, member in members.items() if name not in hidden})
    unhidden = FunctionType(annotate.__code__, annotate.__globals__, closure=(*cells.values(),))
    # With `owner=cls`, Python would look in the class again if any annotation raises, as a failing lazy import does.
    return annotationlib.call_annotate_function(unhidden, annotationlib.Format.FORWARDREF)


def _scope(cls: type, local_classes: Mapping[str, type]) -> dict[str, Any]:
    """Return the names that the annotations of a class can use."""
    module = getattr(sys.modules.get(cls.__module__), "__dict__", {})
    nested_classes = {name: value for name, value in vars(cls).items() if isinstance(value, type)}
    type_parameters = {parameter.__name__: parameter for parameter in getattr(cls, "__type_params__", ())}
    return {**local_classes, **module, cls.__name__: cls, **nested_classes, **type_parameters}


# ---------------------------------------------------------------------- dataclasses and attrs


def _named_key(name: str, metadata: Mapping[Any, Any]) -> str | None:
    """Return the key that `metadata={"json": ...}` names, if any."""
    key = metadata.get("json")
    if not isinstance(key, str | None):
        raise TypeError(f"metadata['json'] of the attribute {name!r} must be a string (the JSON key), not {key!r}")
    return key


def named_keys(cls: Any) -> set[str]:
    """Return the keys that an attrs class or a dataclass names explicitly."""
    fields = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cls)
    return {field.metadata["json"] for field in fields if "json" in field.metadata}


def _refuse_stray_attributes(cls: Any) -> None:
    """Refuse an annotated attribute with a default that is not a field, because it would always keep that default."""
    fields = attrs.fields_dict(cls) if attrs.has(cls) else cls.__dataclass_fields__
    # A base class without fields is a mixin or a protocol.
    owners: list[Any] = [base for base in cls.__mro__ if attrs.has(base) or dataclasses.is_dataclass(base)]
    for owner in owners:
        for name, hint in _annotations(owner).items():
            if name in fields or name.startswith("_") or re.search(r"\b(ClassVar|Final)\b", str(hint)):
                continue
            if name in vars(owner) and not hasattr(vars(owner)[name], "__get__"):
                raise UnenforcedError(
                    f"{owner.__name__}.{name}",
                    "a type and a default outside the fields of its class",
                    f"decorate {owner.__name__} with @dataclass or @attrs.define, or annotate a constant as ClassVar",
                )


def _dataclass_attributes(cls: Any, local_classes: Mapping[str, type]) -> list[Attribute]:
    attributes = []
    for field in dataclasses.fields(cls):
        if not field.init:
            continue
        hint, owner = hint_and_owner(cls, field.name, local_classes)
        named_key = _named_key(field.name, field.metadata)
        attribute = Attribute(
            name=field.name,
            argument=field.name,
            key=named_key or camel(field.name),
            hint=hint,
            required=_is_required_in_dataclass(field),
            owner=owner,
            key_is_derived=not named_key,
            default=_dataclass_default(cls, field),
            is_secret=not field.repr or any(map(declarations.is_secret, (hint, field.default))),
        )
        attributes.append(attribute)
    return attributes


def _dataclass_default(cls: type, field: Any) -> object:
    if field.name in getattr(cls, "__pydantic_fields__", ()):  # the default may be a `pydantic.Field(...)`
        info = cls.__pydantic_fields__[field.name]  # type: ignore[attr-defined]
        return None if info.is_required() else info.default_factory or info.default
    if field.default_factory is not dataclasses.MISSING:
        return field.default_factory
    return None if field.default is dataclasses.MISSING else field.default


def _is_required_in_dataclass(field: Any) -> bool:
    if hasattr(field.default, "is_required"):  # in a pydantic dataclass, the default may be a `pydantic.Field(...)`
        return bool(field.default.is_required())
    return field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING


def _attrs_attributes(cls: Any, local_classes: Mapping[str, type]) -> list[Attribute]:
    attributes = []
    for field in attrs.fields(cls):
        if not field.init:
            continue
        hint, owner = hint_and_owner(cls, field.name, local_classes)
        if hint is Any and isinstance(field.type, type):
            hint = field.type  # declared as `attrs.field(type=int)`, without an annotation
        elif field.type is not None and field.name not in _annotations(owner):
            owner = _declaring_class(cls, field.name)
            hint = _hint_from_type_argument(field, owner, local_classes)
        input_hint, converter = _converter_input(field.converter, hint)
        if input_hint is not hint:
            _refuse_constraints_on_result(f"{cls.__name__}.{field.name}", hint, input_hint)
        named_key = _named_key(field.name, field.metadata)
        attribute = Attribute(
            name=field.name,
            argument=field.alias,
            key=named_key or camel(field.name),
            hint=input_hint,
            required=field.default is attrs.NOTHING,
            owner=owner,
            key_is_derived=not named_key,
            converter=converter,
            validate=partial(_validate_attrs_field, field),
            default=None if field.default is attrs.NOTHING else field.default,
            is_secret=field.repr is not True or declarations.is_secret(hint),  # a `repr` function usually masks it
        )
        attributes.append(attribute)
    return attributes


def _hint_from_type_argument(field: Any, owner: type, local_classes: Mapping[str, type]) -> Any:
    """Return the type to read for an attrs attribute that has no annotation, and a `type=` that is not a plain class.

    attrs converts nothing, so such a class may expect plain JSON. Converting it could lose data: `list[Variable]` drops
    the undeclared fields of each item, and `dict[str, bytes]` decodes what the program then decodes again.
    """
    name = f"{owner.__name__}.{field.name}"
    has_own_converter = field.converter is not None and field.converter not in _CONTAINER_CONVERTERS
    try:
        hint = resolve(field.type, _scope(owner, local_classes))
    except Exception as error:  # noqa: BLE001 - a hint can be any expression
        if has_own_converter:
            return Any
        raise UnenforcedError(name, f"a type= that cannot be resolved ({error})", "define what it names") from None
    if declarations.converts_nothing(hint):
        return hint
    if has_own_converter:
        return Any  # the converter makes that type from plain JSON
    raise UnenforcedError(
        name,
        "a type= that needs a conversion",
        "write the type as an annotation to have the value converted, or remove type= to receive plain JSON",
    )


def _refuse_constraints_on_result(name: str, hint: Any, input_hint: Any) -> None:
    """Refuse the constraints in an attribute's hint if the value is read as the argument type of its converter."""
    declarations.refuse_pydantic_metadata(name, hint)
    enforced = [*filter(declarations.is_msgspec_constraint, declarations.parts(input_hint))]
    if any(part not in enforced for part in filter(declarations.is_msgspec_constraint, declarations.parts(hint))):
        raise UnenforcedError(name, "msgspec.Meta on the result of a converter", "use an attrs validator instead")


def _declaring_class(cls: type, name: str) -> type:
    """Return the class or base class that declares an attrs attribute."""
    for base in cls.__mro__:
        if any(field.name == name and not field.inherited for field in vars(base).get("__attrs_attrs__", ())):
            return base
    return cls


def _converter_input(converter: Any, hint: Any) -> tuple[Any, Callable[[Any], object] | None]:
    """Return the type to read for an attrs attribute, and its converter if that needs trial calls (`converters`)."""
    function = getattr(converter, "converter", converter)  # unwraps an `attrs.Converter`
    try:
        first_parameter = next(iter(signature_of(function).parameters))
        annotated = typing.get_type_hints(function)[first_parameter]
    except Exception:  # noqa: BLE001 - no converter, no signature, no annotation, or one that cannot be resolved
        return hint, function if _should_be_tried(converter, function) else None
    accepts_both = all(cls in typing.get_args(annotated) for cls in (str, bytes))
    if hint is bytes and accepts_both:
        return str, None  # a converter from `str | bytes` to bytes decodes the string itself
    return annotated, None


def _should_be_tried(converter: Any, function: Any) -> bool:
    if getattr(converter, "takes_self", False) or getattr(converter, "takes_field", False):
        return False  # it cannot be called outside the constructor
    return function not in _CONTAINER_CONVERTERS  # these change only the container, so the attribute's type applies


def _validate_attrs_field(field: Any, arguments: Mapping[str, Any]) -> None:
    value = arguments[field.alias]
    if callable(field.converter):
        value = field.converter(value)
    if field.validator is not None:
        stand_in = SimpleNamespace(**arguments)  # the instance could not be created, but a validator may read from it
        field.validator(stand_in, field, value)


# ---------------------------------------------------------------------- msgspec


def _describe_struct(cls: type[msgspec.Struct], local_classes: Mapping[str, type]) -> Description:
    # `msgspec.structs.fields` is not used, because it resolves all hints at once and without `local_classes`.
    defaults = _struct_defaults(cls)
    attributes = []
    for name, key in zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True):
        hint, owner = hint_and_owner(cls, name, local_classes)
        required = defaults.get(name, msgspec.NODEFAULT) is msgspec.NODEFAULT
        default = None if required or defaults[name] is msgspec.UNSET else defaults[name]
        attributes.append(Attribute(name, name, key, hint, required, owner, default=default))

    config = cls.__struct_config__
    if config.tag_field is None:
        return Description(attributes, cls)

    # The tag of a tagged Struct is validated like a Literal attribute, but the constructor does not take it.
    def construct(**arguments: Any) -> msgspec.Struct:
        arguments.pop(_TAG_ARGUMENT, None)
        return cls(**arguments)

    tag = Attribute(config.tag_field, _TAG_ARGUMENT, config.tag_field, Literal[config.tag], required=False)
    return Description([*attributes, tag], construct)


def _struct_defaults(cls: type[msgspec.Struct]) -> dict[str, Any]:
    """Return the defaults by attribute name. msgspec aligns them with the last fields, as Python does for functions."""
    return dict(zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False))


# ---------------------------------------------------------------------- TypedDict


def _is_typed_dict(cls: type) -> bool:
    # `typing.is_typeddict` does not recognize the TypedDict of typing_extensions.
    return issubclass(cls, dict) and hasattr(cls, "__required_keys__")


def has_extra_items(cls: Any) -> bool:
    """Return whether a TypedDict promises to hold undeclared keys. A subclass does not record what it inherits."""
    if getattr(cls, "__closed__", None):
        return False
    extra_items = getattr(cls, "__extra_items__", typing.NoExtraItems)
    if extra_items is typing.NoExtraItems:
        return any(has_extra_items(typing.get_origin(base) or base) for base in getattr(cls, "__orig_bases__", ()))
    if is_qualifier(extra_items):
        (extra_items,) = typing.get_args(extra_items)
    return extra_items not in (typing.Never, typing.NoReturn)


def refuse_extra_items(cls: type) -> None:
    """Raise TypeError for a TypedDict with `extra_items`, because only its declared keys would be read."""
    if has_extra_items(cls):
        fix = "use dict[str, ...] to receive every key, or remove extra_items to receive only the declared keys"
        raise UnenforcedError(cls.__name__, "extra_items", fix)


def _describe_typed_dict(cls: Any, local_classes: Mapping[str, type]) -> Description:
    refuse_extra_items(cls)
    attributes = []
    for name in _annotations(cls):
        hint, owner = hint_and_owner(cls, name, local_classes)
        required = _is_required_in_typed_dict(hint, by_default=name in cls.__required_keys__)
        attributes.append(Attribute(name, name, name, hint, required, owner))
    return Description(attributes, dict)


def _is_required_in_typed_dict(hint: Any, *, by_default: bool) -> bool:
    """Look for `Required` or `NotRequired` in a hint. `__required_keys__` misses them if annotations are strings."""
    origin = typing.get_origin(hint)
    if origin in {typing.Required, typing.NotRequired}:
        return origin is typing.Required
    if origin is typing.Annotated or is_qualifier(hint):  # `Annotated` and `ReadOnly` may be outside or inside
        return _is_required_in_typed_dict(typing.get_args(hint)[0], by_default=by_default)
    return by_default


# ---------------------------------------------------------------------- classes of the Kubernetes clients


def _describe_generated(cls: Any) -> Description:
    """Describe a client's class, with every attribute optional and the client's own validation turned off.

    The API server omits some fields that these classes call required (kubernetes-client/python#1616).
    """
    owner = next(base for base in cls.__mro__ if "openapi_types" in vars(base))
    quantities = quantity_keys(cls)
    attributes = []
    for name, type_name in cls.openapi_types.items():
        key = cls.attribute_map[name]
        hint = _generated_hint(owner, name, type_name, is_quantity=key in quantities)
        attributes.append(Attribute(name, name, key, hint, required=False))
    if hasattr(cls, "model_construct"):  # the official client's classes are pydantic models from version 37 on
        return _describe_generated_pydantic(cls, attributes)
    # A real `Configuration` is avoided, because creating one resets the levels of the client's loggers.
    configuration = SimpleNamespace(client_side_validation=False)
    return Description(attributes, partial(cls, local_vars_configuration=configuration))


def _describe_generated_pydantic(cls: Any, attributes: Sequence[Attribute]) -> Description:
    """Create instances without validation, and with every field set, as the client's own deserializer sets them.

    `model_construct` does that, but it searches the aliases of every field on every call, in Python. That is as slow as
    the client's validation. Filling in the instance's state directly takes less than half the time.
    """
    field_names = _pydantic_field_names(cls)
    if field_names is None:
        # `model_construct` leaves an attribute without a default unset. "Required" makes the reader pass None for it.
        return Description([attrs.evolve(one, required=True) for one in attributes], cls.model_construct)
    return Description([attrs.evolve(one, argument=field_names[one.name]) for one in attributes], _restorer(cls))


def _restorer(cls: Any) -> Callable[..., Any]:
    """Return a function that creates an instance of a pydantic class from its fields. Omitted fields become None.

    All instances share one `model_fields_set`, because these sets would take a third of a pod's memory. An assignment
    cannot change the set, which already has every field, and pydantic gives each copy a set of its own.
    """
    blank = dict.fromkeys(cls.model_fields)
    all_fields = set(blank)
    set_slot = object.__setattr__

    def restore(**fields: Any) -> Any:
        instance = object.__new__(cls)
        # The instance's own dict shares its keys with those of the other instances (PEP 412). A new dict would not.
        instance.__dict__.update(blank, **fields)
        set_slot(instance, "__pydantic_fields_set__", all_fields)
        set_slot(instance, "__pydantic_extra__", None)
        set_slot(instance, "__pydantic_private__", None)
        return instance

    return restore


def _pydantic_field_names(cls: Any) -> dict[str, str] | None:
    """Return the field that stores each attribute, such as `var_exec` for `_exec`, or None if `_restorer` does not apply."""
    if "openapi_types" not in vars(cls) or cls.__pydantic_post_init__:
        return None  # a user's subclass or hook may add anything
    # Give each attribute its own name as its value, and see where `model_construct` puts it.
    sample = cls.model_construct(**{name: name for name in cls.openapi_types})
    if sample.model_fields_set != cls.model_fields.keys() or len(cls.model_fields) != len(cls.openapi_types):
        return None  # it has other fields than its attributes
    # `object.__getstate__` returns the dict and every slot that has a value.
    if object.__getstate__(_restorer(cls)(**vars(sample))) != object.__getstate__(sample):
        return None  # it has further state, or a later pydantic stores instances differently
    return {name: field for field, name in vars(sample).items()}


def _generated_hint(owner: type, attribute: str, type_name: str, *, is_quantity: bool) -> Any:
    """Convert an entry of `openapi_types`, such as `list[V1Container]` or `dict(str, str)`, to an optional type."""
    inner_hint = partial(_generated_hint, owner, attribute, is_quantity=is_quantity)
    hint: Any
    if match := re.fullmatch(r"[Ll]ist\[(.*)\]", type_name):
        hint = list[inner_hint(match[1])]  # type: ignore[misc]
    elif match := re.fullmatch(r"[Dd]ict[\[(]str, (.*)[\])]", type_name):
        hint = dict[str, inner_hint(match[1])]  # type: ignore[misc]
    elif match := re.fullmatch(r"Optional\[(.*)\]", type_name):
        hint = inner_hint(match[1])
    elif type_name == "str" and is_quantity:
        hint = QuantityText
    elif type_name in _GENERATED_TYPES:
        hint = _GENERATED_TYPES[type_name]
    else:
        hint = _generated_class(owner, attribute, type_name)
    return Optional[hint]  # noqa: UP045 - built at run time


def _generated_class(owner: type, attribute: str, class_name: str) -> Any:
    """Find another class of the same client: in the module of `owner`, or else in that module's package."""
    package = owner.__module__.rpartition(".")[0] or owner.__module__
    for module in (owner.__module__, package):
        if found := getattr(import_module(module), class_name, None):
            return found
    raise TypeError(f"the type of {owner.__name__}.{attribute} cannot be resolved: {package} has no {class_name}")


# ---------------------------------------------------------------------- defaults, for writes


def empty_defaults(instance: Any) -> set[str]:
    """Return the attributes of a Struct, attrs or dataclass instance whose value is None or empty, like their default.

    These classes do not record what the caller set, so this is the best sign that an attribute was left alone.
    """
    cls: type = type(instance)
    defaults = _defaults(cls)
    return {name for name, default in defaults.items() if _is_empty_default(getattr(instance, name, None), default)}


@lru_cache(1024)
def _defaults(cls: Any) -> dict[str, Any]:
    if issubclass(cls, msgspec.Struct):
        return _struct_defaults(cls)
    if attrs.has(cls):
        return {field.name: field.default for field in attrs.fields(cls)}
    return {
        field.name: field.default if field.default_factory is dataclasses.MISSING else attrs.Factory(list)
        for field in dataclasses.fields(cls)
    }


def _is_empty_default(value: Any, default: Any) -> bool:
    if value is None and default is None:
        return True
    # attrs and msgspec wrap a factory in an object with `factory`, and `pydantic.Field` has `default_factory`.
    has_factory = hasattr(default, "factory") or getattr(default, "default_factory", None) is not None
    if value is None:
        plain_default = getattr(default, "default", default)  # unwraps a `pydantic.Field`
        return not has_factory and plain_default is None
    if not isinstance(value, (str, int, Collection)) or value:
        return False
    if has_factory:
        return True  # the factory is not called, and is assumed to return an empty value
    return value == default or default in ((), [])  # a converter may have turned the default `()` into `[]`
