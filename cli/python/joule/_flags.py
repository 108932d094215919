"""Turns keyword arguments into the program's flags."""

import difflib
import os
from collections.abc import Mapping, Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Annotated, Any

Scalar = str | int | float | Decimal | timedelta | os.PathLike[str]
Value = Scalar | Sequence[Scalar] | Mapping[str, Scalar] | None
"""A flag's value. Several items are joined by commas, and those of a mapping are NAME=VALUE."""
Repeated = Annotated[Value, "repeated"]
"""Like Value, but the flag is given once for each item."""
Switch = bool | None

RENAMED = {"inputs": "in", "outputs": "out"}  # `in` is a keyword


def check_names(options: Mapping[str, object], kind: Any) -> None:
    """Refuse the options that a class of _options.py lacks."""
    for name in options.keys() - kind.__annotations__.keys():
        similar = difflib.get_close_matches(name, list(kind.__annotations__), n=1)
        advice = f": did you mean {similar[0]!r}?" if similar else ""
        raise TypeError(f"unexpected keyword argument {name!r}{advice}")


def flags(options: Mapping[str, object], kind: Any) -> list[str]:
    check_names(options, kind)
    words = []
    for name, value in options.items():
        if value is None:
            continue
        flag = RENAMED.get(name, name).replace("_", "-")
        texts = [text_of(name, item) for item in items_of(name, value)]
        if kind.__annotations__[name] != Repeated:
            texts = [",".join(texts)]
        words += [f"--{flag}={text}" for text in texts]
    return words


def only(options: Mapping[str, object], kind: Any) -> dict[str, object]:
    """Return the options that a class of _options.py has."""
    return {name: value for name, value in options.items() if name in kind.__annotations__}


def login_of(options: Mapping[str, object]) -> Any:
    """Return the options that choose the cluster and the customer, which every command takes."""
    names = ("addr", "ca_file", "token_file", "context", "timeout", "customer")
    return {name: options[name] for name in names if name in options}


def describe_login(options: Mapping[str, object]) -> str:
    """Return a text that changes with the options and variables that choose the cluster and the customer."""
    variables = [item for item in os.environ.items() if item[0].startswith(("JOULE_", "NOMAD_"))]
    return repr([login_of(options), variables])


def items_of(name: str, value: object) -> list[object]:
    if isinstance(value, Mapping):
        return [f"{key}={text_of(name, item)}" for key, item in value.items()]
    if isinstance(value, list | tuple):
        return list(value)
    return [] if value is None else [value]


def text_of(name: str, value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, timedelta):
        return f"{value // timedelta(milliseconds=1)}ms"
    if isinstance(value, float | Decimal):
        return format(Decimal(str(value)), "f")  # without an exponent
    if isinstance(value, str | int | os.PathLike):
        return str(value)
    raise TypeError(f"{name}: must be text, a number, a timedelta or a path (got {value!r:.60})")
