"""Warns where two names for one object, or for one piece of memory, become separate copies on a worker."""

import itertools
import sys
from collections.abc import Mapping
from typing import Any

from ._output import warn
from ._values import is_immutable

ARRAYS = {"ndarray", "memmap", "Tensor", "Parameter", "bytearray", "memoryview"}
VIEWS_MAX = 20  # of one array, whose every row may be a view; the largest ones are compared
ARGUMENT = "an argument"
Objects = Mapping[int, Any]
"""The mutable parts of a value, by their ids."""
Views = dict[int, list[tuple[str, Any]]]
"""Arrays with the names of their values, by the id of the object that owns their memory."""


class Aliases:
    """A pickle keeps one object one. But a call's arguments aren't in the globals' pickles, and a view is copied."""

    def __init__(self, values: Mapping[str, Objects]):
        self._values = values
        self._views = views_in(values)
        for views in self._views.values():
            warn_of_overlaps(views, views)

    def check(self, arguments: Objects) -> None:
        for name, objects in self._values.items():
            if any(can_change(objects[key]) for key in arguments.keys() & objects.keys()):
                warn(f"{ARGUMENT} is also in {name}, but the worker has two separate copies: pass a key or an index")
        for owner, views in views_in({ARGUMENT: arguments}).items():
            warn_of_overlaps(views, views + self._views.get(owner, []))


def can_change(value: Any) -> bool:
    """NumPy and pandas share types, indexes and columns between values that don't affect each other."""
    if type(value).__module__.partition(".")[0] in ("numpy", "pandas"):
        return type(value).__name__ in {*ARRAYS, "DataFrame", "Series"}
    return not is_immutable(value)


def views_in(values: Mapping[str, Objects]) -> Views:
    found: Views = {}
    for name, objects in values.items():
        for value in objects.values():
            if type(value).__name__ in ARRAYS:
                found.setdefault(id(owner_of(value)), []).append((name, value))
    for views in found.values():
        views.sort(key=lambda view: -getattr(view[1], "nbytes", sys.maxsize))
        del views[VIEWS_MAX:]
    return found


def owner_of(array: Any) -> Any:
    for name in ("base", "_base", "obj") if type(array).__name__ in ARRAYS else ():  # of NumPy, torch and memoryview
        if getattr(array, name, None) is not None:
            return owner_of(getattr(array, name))
    return array


def warn_of_overlaps(views: list[tuple[str, Any]], others: list[tuple[str, Any]]) -> None:
    for (name, array), (other_name, other) in itertools.product(views, others):
        if array is not other and overlap(array, other):
            names = " and ".join(sorted([name, other_name])) if name != other_name else f"parts of {name}"
            warn(f"{names} share memory here, but not on a worker. If it writes to one, take the view there")


def overlap(first: Any, second: Any) -> bool:
    """Report whether writing to one array can change the other."""
    try:
        numpy = sys.modules["numpy"]
        first, second = numpy.asarray(first), numpy.asarray(second)
        return bool((first.flags.writeable or second.flags.writeable) and numpy.shares_memory(first, second))
    except Exception:  # as for a tensor on a GPU
        return True
