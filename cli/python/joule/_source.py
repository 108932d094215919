"""Writes the module that stands for a script or notebook on a worker. Importing the script would run all of it again.

Code travels as source, and state as its value. Only what is derived from the machine is computed there.
"""

import __future__

import ast
import builtins
import contextlib
import functools
import importlib.util
import inspect
import linecache
import os
import re
import symtable
import sys
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Any, get_origin

from ._aliases import Objects
from ._attributes import Attributes, is_own_module
from ._classes import (
    closure_of,
    is_definition,
    is_importable,
    is_ours,
    is_own,
    key_of,
    namespace_of,
    public_module_of,
    unwrap,
)
from ._errors import InvalidError
from ._globals import Attribute, Global, Recipe, comes_from, watch_content
from ._leaks import Variables
from ._module import STATE, Statement
from ._origins import (
    REMOTE_METHODS,
    Definition,
    Function,
    Origin,
    Scope,
    history_of,
    lines_of,
    loaded_names,
    local_names,
    root_of,
    scope_around,
)
from ._pickles import UNNAMED
from ._restore import HEADER

TARGET = "_joule_target"
INGREDIENT_BYTES_MAX = 10_000  # of the globals that are sent only to compute another one


class ModuleWriter:
    def __init__(self, target: Any, definitions: Iterable[tuple[str, Any]], variables: Variables, is_served: bool):
        """`definitions` are those that the arguments name."""
        self._served = unwrap(target) if is_served else None  # its worker checks arguments against annotations
        self._variables = variables
        assigned = scope_around(None, "").assigned_attributes()
        self._attributes = Attributes(assigned)
        self.sent_attributes: set[str] = set()
        self._owners: list[Any] = []  # of those attributes
        self._settings: list[str] = []  # the statements among theirs that an import may need
        self._hints: list[tuple[str, Any, Scope]] = []
        self.statements: list[Statement] = []
        self.bound: dict[str, Any] = {}
        self.definitions: dict[str, Any] = {}
        """The modules, classes and functions that values name."""
        self.objects: dict[str, Objects] = {}
        """Of each global and attribute, also if the worker computes it."""
        self.warnings: list[str] = []
        self.checks: list[Callable[[], bool]] = []
        """Each reports whether a global still has the value that it had."""
        self.uses_own_file = False
        original = unwrap(target)
        self.name = original.__name__ if original.__name__.isidentifier() else TARGET
        if is_importable(original):
            self._add(self.name, f"from {original.__module__} import {original.__qualname__} as {self.name}")
            self.bound[self.name] = original
        else:
            self._bind(self.name, target, self.name, scope_around(original, ""))
        self._attributes.follow(target)
        self._define_all(dict(definitions), "an argument")
        while self._hints or self._attributes.has_more():
            for owner, name in list(self._attributes):
                self._put(Attribute(owner, name, variables, name in assigned, self._attributes.functions))
            self._bind_hints()
        self._import_before_values()
        self.functions = self._attributes.functions
        self.checks += [watch(vars(owner), name) for (_, name), owner in self._attributes.seen.items()]

    def _add(self, name: str, text: str, **more: Any) -> None:
        self.statements.append(Statement(name, text, **more))

    def _import_before_values(self) -> None:
        """The caller's values have the effects of its imports. A later import would register a plugin a second time.

        An import may also read a setting, so settings are set both before the imports and after them.
        """
        code = [*self.bound.values(), *self.definitions.values(), *self._owners] if self._owners else []
        homes = [inspect.getmodule(one) for one in code if inspect.ismodule(one) or is_definition(one)]
        modules = list(dict.fromkeys(home.__name__ for home in homes if home and is_own_module(home)))
        if modules:
            self.statements.insert(0, Statement("", "\n".join([*self._settings, f"{STATE}.import_all({modules})"])))

    def _define_all(self, definitions: dict[str, Any], user: str) -> set[str]:
        """Add the code that a value names, and return the names that this code uses in the module."""
        names = set()
        for key, definition in definitions.items():
            self.definitions[key] = definition
            self._attributes.follow(definition)
            module, _, name = key.partition(":")
            scope = scope_around(definition, "")
            self.warnings += closure_warnings(key, definition)
            if module == "__main__" and name.startswith(UNNAMED):
                names |= self._bind_unnamed(definition, name.removeprefix(UNNAMED))
            elif module == "__main__" and name:
                name, is_nested, _ = name.partition(".")
                self._bind(name, scope.namespace.get(name) if is_nested else definition, user, scope)
                names.add(name)
        return names

    def _bind_unnamed(self, function: Any, source: str) -> set[str]:
        used = global_names(re.sub(r"\bnonlocal\b", "global", source)) - set(function.__code__.co_freevars)
        self._bind_all(used, source, function, function.__globals__)
        return used

    def _bind_all(self, used: set[str], source: str, definition: Any, known: dict[str, Any]) -> None:
        """Add the globals that a definition uses."""
        self.uses_own_file = self.uses_own_file or "__file__" in used
        for line in submodule_imports(source, known):
            self._add("", line)
        for name in sorted(used - MODULE_ATTRIBUTES):
            scope = scope_around(definition, name)
            self.checks.append(watch_name_of(definition, name, scope))
            is_built_in = unwrap(known.get(name)) is vars(builtins).get(name, self)  # IPython wraps open()
            if name in known and not is_built_in:
                self._bind(name, known[name], definition.__name__, scope)

    def _bind(self, name: str, value: Any, user: str, scope: Scope) -> None:
        """Add the statements that give a name its value. `user` is the function that refers to the name."""
        original = unwrap(value)
        if name in self.bound:
            known = self.bound[name]
            is_older_class = inspect.isclass(original) and inspect.isclass(known) and key_of(original) == key_of(known)
            if known is not original and not is_older_class:  # as when a cell has run twice
                raise cant_send(user, name, value, "another function uses that name for something else")
            return
        self.bound[name] = original
        if inspect.ismodule(value):
            self._add(name, import_of(value, name))
            return
        self._attributes.follow(value)
        if is_definition(original) and not is_importable(original) and original.__name__ == name:
            self._define(name, value, user, scope)
        elif module := public_module_of(value):
            self._add(name, f"from {module} import {value.__name__} as {name}")
        else:
            self._assign(Global(name, value, scope, self._variables), user)

    def _bind_hints(self) -> None:
        """Add the names in annotations. A worker needn't have their packages."""
        while self._hints:
            name, value, scope = self._hints.pop()
            with self._attempt():
                self._bind(name, value, "an annotation", scope)
            for statement in self.statements:
                if statement.name == name and statement.text.startswith(("import ", "from ")):
                    is_needed = any(name in other.uses for other in self.statements) or name == self.name
                    statement.text = statement.text if is_needed else f"try: {statement.text}\nexcept ImportError: pass"

    @contextlib.contextmanager
    def _attempt(self) -> Iterator[None]:
        """Take back all that the block adds, if something in it can't be sent."""
        before = list(self.statements), dict(self.bound), list(self.warnings)
        try:
            yield
        except InvalidError:
            self.statements, self.bound, self.warnings = before

    def _assign(self, known: Global, user: str, advice: str = "") -> None:
        name, load = known.name, f"{STATE}.value({known.name!r})"
        self.objects[name] = known.objects
        recipe = known.recipe()
        has_fallback = known.packed and not known.packed.definitions and not known.origin.variables
        if recipe and (recipe.is_required or not has_fallback):
            if self._compute(name, recipe, "{}()", optional_modules=False):
                self.warnings += filter(None, [recipe.warning])
                return
            recipe = None
        if known.packed is None:
            usual = f"{known.why_not}. Create it within a function that has @functools.cache, or pass its data"
            raise cant_send(user, name, known.value, advice or usual)
        known.refuse_secrets()
        self.checks.append(watch_content(known.packed))
        remake = known.remake() if known.packed.versions else None
        kept = f"{STATE}.either({{}}, lambda: {load}, '{name} keeps the value from your machine')"
        remade = f"{STATE}.either(lambda: {STATE}.value({name!r}, True), {{}}, 'the worker creates its own {name}')"
        is_computed = bool(recipe and self._compute(name, recipe, kept, optional_modules=True))
        if not is_computed:
            self.warnings += known.warnings()
            if not (remake and self._compute(name, remake, remade, optional_modules=False)):
                self._add(name, f"{name} = {load}", is_value=True)
        statement = self.statements[-1]
        statement.packed = known.packed
        statement.uses |= self._define_all(known.packed.definitions, name)

    def _put(self, known: Attribute) -> None:
        """Add a value for something that the worker's own imports and definitions have set before."""
        self.objects[known.label] = known.objects
        self.warnings += known.warnings()
        self.checks += known.checks
        if known.packed is None:
            for module, name in known.parts():
                self._attributes.add(module, name)
            return
        text = f"{STATE}.put({known.key!r}, {known.name!r}, {known.label!r}, {known.can_be_made_anew()})"
        with self._attempt():
            owner = set() if inspect.ismodule(known.owner) else self._define_all({known.key: known.owner}, known.label)
            self._define_all(known.packed.definitions, known.label)
            self._add("", text, needs=owner, packed=known.packed, is_value=True)
            self.sent_attributes.add(known.name)
            self._owners.append(known.owner)
            self._settings += [text] if known.is_setting() else []
            return
        self.warnings.append(known.kept_because("its functions use something that can't be sent"))

    def _compute(self, name: str, recipe: Recipe, call: str, optional_modules: bool) -> bool:
        """Add a recipe, and report whether all that it needs can be sent. `call` is a format for its function."""
        namespace = recipe.scope.namespace
        used = global_names(recipe.source)
        modules = {one for one in used - self.bound.keys() if optional_modules and inspect.ismodule(namespace.get(one))}
        with contextlib.nullcontext() if recipe.is_required else self._attempt():
            earlier = len(self.statements)
            for other in sorted(used & namespace.keys() - modules - MODULE_ATTRIBUTES):
                self._bind(other, namespace[other], name, recipe.scope)
            size = sum(len(one.packed.data if one.packed else one.text) for one in self.statements[earlier:])
            if size > INGREDIENT_BYTES_MAX and not recipe.is_required:
                raise InvalidError("the value is smaller than what it is computed from")
            self.uses_own_file = self.uses_own_file or "__file__" in used
            self.checks += [watch(namespace, other) for other in used & namespace.keys()]
            head, body = recipe.source.split("\n", 1)
            imports = [import_of(namespace[other], other) for other in sorted(modules)]
            steps = [f"    {line}" for line in [*imports, *submodule_imports(recipe.source, namespace)]]
            lines = [head, *steps, body, f"{name} = {call.format(recipe.FUNCTION)}"]
            self._add(name, "\n".join(lines), needs=used - modules, uses=used - modules)
            self._attributes.follow(types.FunctionType(compile(recipe.source, "", "exec"), namespace))
            return True
        return False

    def _define(self, name: str, value: Any, user: str, scope: Scope) -> None:
        """The user's decorators of a function don't run again, since their results and registrations are values."""
        original = unwrap(value)
        layers = [layer for layer in layers_of(value) if not is_ours(layer)]
        try:
            source, node = read_definition(original)
        except (OSError, TypeError, SyntaxError) as error:  # an assignment may have made it, as for a named tuple
            self._assign(Global(name, value, scope, self._variables), user, f"{error}. Define it with def or class")
            return
        parameters = getattr(original, "__type_params__", ())
        known = {
            other: item for other, item in namespace_of(original).items() if all(item is not p for p in parameters)
        }
        has_state = len(layers) > 1 or any(isinstance(part, ast.Nonlocal) for part in node.body)
        enclosed = closure_of(original) if isinstance(node, Function) else {}
        is_shadowed = any(self.bound.get(other, unwrap(item)) is not unwrap(item) for other, item in enclosed.items())
        if isinstance(node, Function) and (has_state or is_shadowed) and all(map(is_own_code, layers)):
            made = Global(name, layers[0], scope, self._variables, by_value=True)
            if made.packed and not any(closure_warnings(*item) for item in made.packed.definitions.items()):
                self._assign(made, user)
                return
        if len(layers) > 1 and not node.decorator_list:
            raise cant_send(user, name, value, "apply its decorator with @")
        is_plain = isinstance(node, Function) and len(layers) == 1
        roots = {one: decorator_of(one, known) for one in node.decorator_list}
        dropped = [one for one, root in roots.items() if is_ours(root) or (is_plain and is_own_code(root))]
        source = adapted(source, node, dropped, known.get("annotations") is not __future__.annotations)
        used = {*global_names(source), *field_type_names(node), *query_names(node)} - {node.name}
        hints = annotation_names(node, known) & known.keys()
        if original is self._served:
            used |= hints
        if "globals" in used or "__subclasses__" in source:  # it may use definitions that it doesn't name
            hints |= {other for other, item in known.items() if is_definition(item) and is_own_code(item)}
        self._hints += [(other, known[other], scope_around(original, other)) for other in sorted(hints - used)]
        for other, default in named_defaults(node, original):
            known.setdefault(other, default)
        self._bind_all(used, source, original, known)
        for part in ast.walk(node):
            if isinstance(part, ast.Attribute) and part.attr in REMOTE_METHODS and is_ours(look_up(part.value, known)):
                self.warnings.append(f"{ast.unparse(part)} fails on a worker: call the function there as usual")
        needs = names_at_definition(node) & used
        runs_own_code = any(is_own_code(known.get(other)) for other in needs)
        self._add(name, source, needs=needs, uses=used, hints=hints, runs_own_code=runs_own_code)


MODULE_ATTRIBUTES = {*vars(types.ModuleType("")), "__file__", "__builtins__", "__annotations__", "__class__"}


def import_of(module: types.ModuleType, name: str) -> str:
    return f"import {'os.path' if module is os.path else module.__name__} as {name}"


def watch(namespace: Any, name: str) -> Callable[[], bool]:
    value = namespace.get(name)
    return lambda: namespace.get(name) is value


def watch_name_of(definition: Any, name: str, scope: Scope) -> Callable[[], bool]:
    if not inspect.isfunction(definition) or name not in definition.__code__.co_freevars:
        return watch(scope.namespace, name)
    value = namespace_of(definition).get(name)
    return lambda: namespace_of(definition).get(name) is value


def closure_warnings(key: str, definition: Any) -> list[str]:
    """Name the variables of a pickled closure that are derived from this machine."""
    names = definition.__code__.co_freevars if UNNAMED in key else ()
    causes = {name: scope_around(definition, name).trace(name, Origin()).describe() for name in names}
    return [comes_from(name, text) for name, text in causes.items() if text]


def layers_of(value: Any) -> list[Any]:
    """Return what a definition's decorators have made of it, from the outside in."""
    return [value] if value is unwrap(value) else [value, *layers_of(value.__wrapped__)]


def is_own_code(value: Any) -> bool:
    """Report whether a value is one of the user's functions, classes or modules, or an instance of such a class."""
    if inspect.isfunction(value) or inspect.ismodule(value):
        return is_own(getattr(value, "__globals__", vars(value)).get("__name__"))
    return is_own((value if inspect.isclass(value) else type(value)).__module__)


def decorator_of(expression: ast.expr, known: dict[str, Any]) -> object:
    """Return a decorator, the function that makes it, or the object whose method it is."""
    called = expression.func if isinstance(expression, ast.Call) else expression
    found = look_up(called, known)
    return known.get(root_of(called)) if found is None else found


def adapted(source: str, node: Definition, dropped: list[ast.expr], evaluates_annotations: bool) -> str:
    lines = source.split("\n")
    for inner in ast.walk(node) if evaluates_annotations else []:
        if isinstance(inner, Definition) and any(annotations_in(inner)):
            line = lines[inner.lineno - 1]
            lines[inner.lineno - 1] = f"{line[: inner.col_offset]}@{STATE}.evaluate_annotations\n{line}"
    for decorator in reversed(dropped):
        del lines[decorator.lineno - 1 : decorator.end_lineno]
    return "\n".join(lines)


def names_at_definition(node: ast.AST) -> set[str]:
    """Return the names that a definition uses at once, as opposed to within its functions."""
    if isinstance(node, Function):
        parts = [*node.decorator_list, *node.args.defaults, *filter(None, node.args.kw_defaults)]
        return set().union(*map(loaded_names, parts))
    if isinstance(node, ast.ClassDef):
        return set().union(*map(names_at_definition, ast.iter_child_nodes(node)))
    return loaded_names(node)


@functools.lru_cache(maxsize=4096)  # the file may be edited while it runs
def read_definition(definition: Any) -> tuple[str, Definition]:
    """Return the source of a function or class."""
    if inspect.isfunction(definition):
        code = definition.__code__
        source = "".join(inspect.getblock(lines_of(code)[code.co_firstlineno - 1 :]))
    elif hasattr(sys.modules[definition.__module__], "__file__"):
        source = inspect.getsource(definition)
    else:
        source = class_in_notebook(definition)
    if source[0].isspace():  # removing the indentation would change strings of several lines
        source = "if True:\n" + source
    node = next((n for n in ast.walk(ast.parse(source)) if isinstance(n, Definition)), None)
    if node is None or node.name != definition.__name__:
        raise OSError("its source can't be found")
    lines = source.split("\n")
    for inner in ast.walk(node):
        if isinstance(inner, ast.ImportFrom) and inner.level:  # the worker's module is in no package
            relative = "." * inner.level + (inner.module or "")
            absolute = importlib.util.resolve_name(relative, namespace_of(definition).get("__package__") or "__main__")
            lines[inner.lineno - 1] = lines[inner.lineno - 1].replace(f"from {relative}", f"from {absolute}", 1)
    return "\n".join(lines), node


def class_in_notebook(definition: type) -> str:
    """Find a class in the cells that have run, which inspect can't. Its methods say which cell is the current one."""
    files = [member.__code__.co_filename for member in vars(definition).values() if inspect.isfunction(member)]
    cells = [name for name, entry in linecache.cache.items() if len(entry) > 1 and entry[1] is None]
    texts = [linecache.getlines(name) for name in cells if name in files]
    history = [cell.splitlines(keepends=True) for cell in history_of(namespace_of(definition))]
    sources: set[str] = set()
    for lines in texts or history or map(linecache.getlines, cells):
        with contextlib.suppress(SyntaxError):  # a cell may have IPython's commands
            for node in ast.parse("".join(lines)).body:
                if isinstance(node, ast.ClassDef) and node.name == definition.__name__:
                    first = node.decorator_list[0].lineno if node.decorator_list else node.lineno
                    if history:  # IPython knows which cell ran last
                        sources.clear()
                    sources.add("".join(lines[first - 1 : node.end_lineno]).rstrip())
    if len(sources) != 1:
        raise OSError(f"the cells have {len(sources)} versions of its source")
    return sources.pop()


def field_type_names(node: Definition) -> Iterator[str]:
    """Yield the names in a class's annotations, which dataclasses and their like read."""
    for annotation in annotations_in(node) if isinstance(node, ast.ClassDef) else []:
        yield from loaded_names(annotation)


def annotations_in(node: Definition) -> Iterator[ast.expr]:
    """Yield the annotations of a class's fields, or of a function's parameters and result."""
    parts = node.body if isinstance(node, ast.ClassDef) else [node, *ast.iter_child_nodes(node.args)]
    fields = (getattr(part, "returns" if part is node else "annotation", None) for part in parts)
    return filter(None, fields)


def annotation_names(node: Definition, known: dict[str, Any]) -> set[str]:
    annotations = [one for part in ast.walk(node) if isinstance(part, Definition) for one in annotations_in(part)]
    names: set[str] = set().union(*map(loaded_names, annotations))
    aliases = [value for value in map(known.get, names) if get_origin(value) or isinstance(value, str)]
    texts = [*map(ast.unparse, annotations), *map(repr, aliases)]
    for text in texts:  # names may be in quotes, also within an alias
        for word in set(re.findall(r"(?<![.\w])\w+", text)) - names:
            value = known.get(word)
            if inspect.isclass(value) or inspect.ismodule(value) or get_origin(value):
                names.add(word)
                texts += [repr(value)] if get_origin(value) else []
    return names


def query_names(node: Definition) -> Iterator[str]:
    """Yield the globals that pandas finds in a text, as in query("size > @LIMIT")."""
    for part in ast.walk(node):
        match part:
            case ast.Call(ast.Attribute(attr="query" | "eval"), [ast.Constant(str(text)), *_]):
                yield from set(re.findall(r"@(\w+)", text)) - local_names(node)


def named_defaults(node: Definition, function: Any) -> list[tuple[str, object]]:
    """Return the names that are default values of parameters, with the values that they had at the definition."""
    if isinstance(node, ast.ClassDef):
        return []
    expressions = [*node.args.defaults, *filter(None, node.args.kw_defaults)]
    values = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    return [(e.id, value) for e, value in zip(expressions, values, strict=False) if isinstance(e, ast.Name)]


def look_up(expression: ast.expr, namespace: dict[str, Any]) -> object:
    """Return the value of a name such as a.b.c, if a and b are modules."""
    if isinstance(expression, ast.Attribute):
        owner = look_up(expression.value, namespace)
        return vars(owner).get(expression.attr) if inspect.ismodule(owner) else None
    return namespace.get(expression.id) if isinstance(expression, ast.Name) else None


def global_names(source: str) -> set[str]:
    scopes = [symtable.symtable(HEADER + source, "<joule>", "exec")]
    for scope in scopes:
        scopes.extend(scope.get_children())
    symbols = [symbol for scope in scopes for symbol in scope.get_symbols() if symbol.is_global()]
    return {symbol.get_name() for symbol in symbols if symbol.is_referenced() or symbol.is_declared_global()}


def submodule_imports(source: str, namespace: dict[str, Any]) -> list[str]:
    """Import what `import xml.dom` has loaded besides the name that it binds."""
    statements = set()
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.Attribute):
            continue
        owner = look_up(node.value, namespace)
        module = look_up(node, namespace)
        if inspect.ismodule(owner) and inspect.ismodule(module) and module.__name__ == f"{owner.__name__}.{node.attr}":
            statements.add(f"__import__({module.__name__!r})")
    return sorted(statements)


def cant_send(user: str, name: str, value: object, advice: str) -> InvalidError:
    return InvalidError(f"{user} uses {name}, a {type(value).__name__} that can't be sent: {advice}", "invalid")
