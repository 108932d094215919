"""Programs for the last release keep working. released.txt lists what they may use, and PROMISED names another list."""

import builtins
import inspect
import os
import re
from collections.abc import Callable
from inspect import Parameter
from operator import attrgetter
from pathlib import Path
from typing import Any, get_type_hints

import pytest

import joule
from joule import _errors, _flags, _options, _spawn

LISTS = [Path(__file__).with_name("released.txt")]
if os.environ.get("PROMISED"):
    LISTS.append(Path(os.environ["PROMISED"]))
LINES = sorted({line for file in LISTS for line in file.read_text().splitlines() if line and line[0] != "#"})

# These classes set attributes in their constructors.
INSTANCES = {
    "joule.DeployedFunction": joule.DeployedFunction("name", {}),
    "joule.JouleError": joule.JouleError("message"),
    "joule.RemoteError": joule.RemoteError("traceback"),
    "joule.Run": joule.Run("name", {}),
}


def for_each(kind: str) -> pytest.MarkDecorator:
    lines = [line.removeprefix(kind + " ") for line in LINES if line.startswith(kind + " ")]
    assert lines
    return pytest.mark.parametrize("line", lines)


def find(name: str) -> Any:
    assert name.split(".")[1] in joule.__all__
    return attrgetter(name.removeprefix("joule."))(joule)


def type_name(annotation: object) -> str:
    """Write a type as the lists do: without modules."""
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return re.sub(r"\w+\.", "", text)


def parameters(function: Callable[..., object]) -> dict[str, Parameter]:
    return {name: p for name, p in inspect.signature(function).parameters.items() if name != "self"}


def test_every_line_is_understood() -> None:
    of_the_program = {"event", "values"}
    assert {line.split()[0] for line in LINES} <= {
        "class",
        "attribute",
        "function",
        "keywords",
        "code",
    } | of_the_program


@for_each("class")
def test_class(line: str) -> None:
    name, _, base = line.removesuffix(")").partition("(")
    classes = vars(builtins) | vars(joule)
    assert issubclass(find(name), classes[base or "object"])


@for_each("attribute")
def test_attribute(line: str) -> None:
    path, _, promised_type = line.partition(": ")
    owner, _, name = path.rpartition(".")
    member = getattr(find(owner), name, None)
    if not promised_type:
        assert hasattr(INSTANCES[owner], name)
    elif isinstance(member, property):
        assert type_name(member.fget.__annotations__["return"]) == promised_type
    else:
        assert type_name(find(owner).__annotations__[name]) == promised_type


@for_each("function")
def test_function(line: str) -> None:
    call, _, returns = line.partition(") -> ")
    name, _, arguments = call.partition("(")
    function = find(name)
    assert type_name(function.__annotations__["return"]) == returns

    current = parameters(function)
    order = list(current)
    for position, promised in enumerate(parameters(eval(f"lambda {arguments}: None")).values()):
        if promised.name.endswith("Options"):
            options = current.pop(order[-1])
            assert (options.kind, options.annotation) == (Parameter.VAR_KEYWORD, f"Unpack[{promised.name}]")
            continue
        found = current.pop(promised.name)
        assert (found.kind, found.default) == (promised.kind, promised.default)
        if promised.kind < Parameter.KEYWORD_ONLY:
            assert order[position] == promised.name
    for added in current.values():
        assert added.default is not Parameter.empty or added.kind == Parameter.VAR_KEYWORD


@for_each("keywords")
def test_keywords(line: str) -> None:
    name, _, words = line.partition(": ")
    current = getattr(_spawn if name == "CallOptions" else _options, name)
    assert not current.__required_keys__
    types = get_type_hints(current, include_extras=True)
    assert _options.GlobalOptions.__annotations__.items() <= types.items()
    kinds = {"?": _flags.Switch, "+": _flags.Repeated}
    for word in words.split():
        assert types[word.rstrip("?+")] == kinds.get(word[-1], _flags.Value), word


@for_each("code")
def test_error_code(line: str) -> None:
    code, _, exception = line.split()
    if exception == "RemoteError":
        assert joule.RemoteError("traceback").code == code
    else:
        assert issubclass(_errors.BY_CODE.get(code, joule.JouleError), getattr(joule, exception))
