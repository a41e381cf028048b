"""Checks of arguments. Each error names the argument, its value and the rule."""

import inspect
import operator
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, wraps
from numbers import Real
from types import FunctionType, NoneType, UnionType
from typing import ParamSpec, SupportsIndex, TypeVar, get_args, get_origin

from mycelium import _native, constants
from mycelium.errors import ArgumentError

_Class = TypeVar("_Class")
_Parameters = ParamSpec("_Parameters")
_Result = TypeVar("_Result")

# Types that functions check by their annotations: what is accepted, and how an error describes it. Arrays of numpy are
# no sequences, but can be used like them.
_EXPECTED: dict[object, tuple[type, str]] = {
    str: (str, "a text: use a string"),
    bytes: (bytes, "bytes: use `text.encode()` for a text"),
    float: (Real, "a number"),
    Mapping: (Mapping, "a dict"),
    Sequence: (Iterable, "a list"),
    Iterable: (Iterable, "a list"),
    list: (Iterable, "a list"),
    Callable: (Callable, "a function"),  # type: ignore[dict-item]
}


def integer(name: str, value: SupportsIndex | str, maximum: int, minimum: int = 0) -> int:
    """Convert an integer, also of numpy, or its decimal digits, as in environment variables."""
    try:
        if isinstance(value, bool):
            raise TypeError
        number = int(value) if isinstance(value, str) else operator.index(value)
    except (TypeError, ValueError):
        raise ArgumentError(f"{name}: `{value}` is not an integer from {minimum} to {maximum}") from None
    if not minimum <= number <= maximum:
        raise ArgumentError(f"{name}: `{value}` is not an integer from {minimum} to {maximum}")
    return number


def netuid(value: SupportsIndex | str) -> int:
    """Convert the number of a subnet."""
    return integer("netuid", value, 0xFFFF)


def block(value: SupportsIndex | str | None) -> int | None:
    """Convert a block number."""
    return None if value is None else integer("block", value, 0xFFFF_FFFF)


def seconds(name: str, value: float, *, allow_zero: bool = False) -> float:
    """Check a time limit."""
    is_number = isinstance(value, Real) and not isinstance(value, bool)
    if is_number and allow_zero and value == 0:
        return 0.0
    # NaN is not greater than 0.
    if not is_number or not 0 < float(value) < 1e9:
        smallest = "from 0 up" if allow_zero else "greater than 0"
        raise ArgumentError(f"{name}: `{value}` is invalid: use a number of seconds {smallest}")
    return float(value)


def text(name: str, value: str) -> str:
    """Check that an argument is a string, and not empty."""
    if not isinstance(value, str) or not value:
        raise ArgumentError(f"{name}: `{value!r}` is not a text: use a string with one character or more")
    return value


def address(name: str, value: str) -> str:
    """Check the address of an account, and return it in the form that a metagraph has."""
    public_key, _ = _native.decode_address(name, value)
    return _native.encode_address(public_key, constants.SS58_FORMAT)


def checks_types(kind: type[_Class]) -> type[_Class]:
    """Let all public methods of a class check the types of their arguments."""
    for name, member in list(vars(kind).items()):
        function = member.__func__ if isinstance(member, classmethod) else member
        if name.startswith("_") or not isinstance(function, FunctionType):
            continue
        checked = checking(function)
        if checked is not function:
            setattr(kind, name, classmethod(checked) if isinstance(member, classmethod) else checked)
    return kind


def check_functions(module: str) -> None:
    """Let all public functions of a module check the types of their arguments."""
    members = vars(sys.modules[module])
    for name, member in list(members.items()):
        if isinstance(member, FunctionType) and member.__module__ == module and not name.startswith("_"):
            members[name] = checking(member)


def checking(function: Callable[_Parameters, _Result]) -> Callable[_Parameters, _Result]:
    """Let a function check the types of its arguments, as far as it does not convert them itself."""
    annotations = {name: kind for name, kind in inspect.get_annotations(function).items() if name != "return"}
    expected = {name: found for name, kind in annotations.items() if (found := _expected(kind))}
    if not expected:
        return function

    @wraps(function)
    def checked(*args: _Parameters.args, **kwargs: _Parameters.kwargs) -> _Result:
        given = _signature(function).bind(*args, **kwargs).arguments
        for name, (types, what) in expected.items():
            value = given.get(name)
            if name in given and not (isinstance(value, types) and (str in types or not isinstance(value, str))):
                raise ArgumentError(f"{name}: `{type(value).__name__}` is not {what}")
        return function(*args, **kwargs)

    return checked


_signature = cache(inspect.signature)


def _expected(annotation: object) -> tuple[tuple[type, ...], str] | None:
    """Return the types that an annotation allows, and their description. Other annotations are not checked here."""
    options = get_args(annotation) if isinstance(annotation, UnionType) else (annotation,)
    kinds = [get_origin(option) or option for option in options]
    known = {_EXPECTED.get(kind) for kind in kinds if kind is not NoneType}
    if len(known) != 1 or (found := known.pop()) is None:
        return None
    kind, what = found
    return ((kind, NoneType) if NoneType in kinds else (kind,)), what
