"""Puts the statements of the generated module in order, and its values into files."""

import copy
import functools
from dataclasses import dataclass, field
from typing import Any

from ._pickles import UNNAMED, Packed
from ._protocol import STATE_DIR
from ._restore import HEADER

STATE = "_joule"
"""The generated module's name for its _restore.State."""


@dataclass
class Statement:
    name: str
    text: str
    needs: set[str] = field(default_factory=set)
    """The names that must have their values first."""
    uses: set[str] = field(default_factory=set)
    """The names that its functions read when they are called."""
    hints: set[str] = field(default_factory=set)
    """The names in its annotations, which it can do without."""
    packed: Packed | None = None
    """A dict with the value that it loads, by its label."""
    is_value: bool = False
    """Whether it does nothing but load that value."""
    runs_own_code: bool = False


def names_defined_for(packed: Packed) -> set[str]:
    keys = [key for key in packed.definitions if UNNAMED not in key]
    return {key.partition(":")[2].partition(".")[0] for key in keys if key.startswith("__main__:")}


class Module:
    def __init__(self, statements: list[Statement]):
        self._statements = sorted(statements, key=lambda one: bool(one.name))  # others may read modules' attributes
        self._pickles = self._join_values()
        self._lines = self._order()

    def files(self, name: str, prelude: list[str]) -> dict[str, bytes]:
        numbers = {label: number for number, packed in enumerate(self._pickles) for label in packed.value}
        start = f"{STATE} = __import__('joule._restore')._restore.State(globals(), {numbers!r})"
        files = {f"{STATE_DIR}/{number}": packed.data for number, packed in enumerate(self._pickles)}
        return {name: (HEADER + "\n".join([start, *prelude, *self._lines]) + "\n").encode(), **files}

    def _join_values(self) -> list[Packed]:
        """Values that share an object go into one pickle, so that it stays one object. The others fail separately."""
        groups: list[dict[int, Packed]] = []
        for number, statement in enumerate(self._statements):
            if statement.packed:
                objects = statement.packed.objects.keys()
                shared = [g for g in groups if any(not objects.isdisjoint(one.objects.keys()) for one in g.values())]
                groups = [group for group in groups if group not in shared]
                groups.append(functools.reduce(dict.__or__, shared, {number: statement.packed}))
        pickles = []
        for group in groups:
            packed, *others = group.values()
            if others:
                values = {label: value for one in group.values() for label, value in one.value.items()}
                packed = Packed(values, [function for one in group.values() for function in one.by_value])
            pickles.append(packed)
            for number in group:
                self._statements[number].needs |= names_defined_for(packed)
        return pickles

    def _order(self) -> list[str]:
        """A decorator or a base class may change values, as by registering something. So they are loaded again."""
        waiting = [(statement, self._wanted_by(statement)) for statement in self._statements]
        values = {statement.name: statement for statement in self._statements if statement.is_value}
        lines: list[str] = []
        loads = [f"{STATE}.loaded.clear()"]
        may_have_changed = False
        while waiting:
            missing = {statement.name for statement, _ in waiting}
            ready = [(one, wants) for one, wants in waiting if not wants & missing]
            ready = ready or [(s, w) for s, w in waiting if not s.is_value and not s.needs & missing - values.keys()]
            statement, wants = (ready or waiting)[0]
            waiting = [entry for entry in waiting if entry[0] is not statement]
            for name in sorted(wants & missing & values.keys()):
                lines += self._draft(values[name], missing)
            lines.append(statement.text)
            if statement.is_value:
                loads.append(statement.text)
            may_have_changed = may_have_changed or statement.runs_own_code
        return lines + loads if may_have_changed else lines

    def _wanted_by(self, statement: Statement) -> set[str]:
        """A definition may call what it needs, such as its decorator, and so read what that uses."""
        wanted = set(statement.needs)
        size = 0
        while len(wanted) > size and not statement.is_value:
            size = len(wanted)
            wanted = wanted.union(*(other.uses for other in self._statements if other.name in wanted))
        return (wanted | statement.hints) - {statement.name, ""}

    def _draft(self, statement: Statement, missing: set[str]) -> list[str]:
        """Break a cycle, in which a definition reads a registry that contains it."""
        assert statement.packed
        label = f"{statement.name}, draft {len(self._pickles)}"
        packed = Packed({label: without(statement.packed.value[statement.name], missing)})
        if names_defined_for(packed) & missing:
            return []
        self._pickles.append(packed)
        return [f"{statement.name} = {STATE}.value({label!r})"]


def without(value: Any, missing: set[str], depth: int = 3) -> Any:
    """Return a copy of a value, in which the containers with missing definitions are empty."""
    if not names_defined_for(Packed(value)) & missing:
        return value
    draft = copy.copy(value)
    if isinstance(draft, dict | list | set):
        draft.clear()
    elif draft is not value and depth > 0 and hasattr(draft, "__dict__"):
        vars(draft).update({name: without(item, missing, depth - 1) for name, item in vars(value).items()})
    return draft
