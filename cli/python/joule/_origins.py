"""Reads a script or notebook, to find out where a global's value came from."""

from __future__ import annotations
import __future__

import ast
import contextlib
import copy
import functools
import inspect
import linecache
import os
import re
import sys
import threading
import traceback
import types
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from ._classes import codes_within, is_ours, is_own, is_record, unwrap

ANY_VARIABLE = "*"
ENVIRONMENT = re.compile(r"os\.(environb?|getenvb?|path\.expandvars)\b")
# What tells about the machine, and does nothing else.
PROBE = re.compile(
    r"torch\.(cuda|backends|mps|xpu|accelerator)\b.*\.(is_\w+|\w*device\w*|mem_get_info|current_accelerator)$"
    r"|(jax|tensorflow|cupy)\b.*(devices|device_count|default_backend|gpu\w*|is_available)$|torch.get_num_threads$"
    r"|platform\.|sys\.(platform|executable|version\w*)$|os\.(name|uname|getcwd|sched_getaffinity)$|__file__$"
    r"|shutil\.which$|_?socket\.gethostname$|tempfile\.gettempdir$|getpass\.getuser$|importlib\b.*find_spec$"
    r"|pathlib\b.*\.(home|cwd)$|(?!psutil).*\.(\w*cpu_count|expanduser|abspath|realpath|resolve|absolute)$"
)
# What tells about the machine, but may mean something else or fail on a worker.
LOCAL = re.compile(
    r"(subprocess|psutil|pynvml|GPUtil|dotenv|glob)\.|os\.(system|popen|listdir|getpid)$"
    r"|os\.path\.(get\w+|is\w+|samefile)$|.*\.l?exists$|tempfile\.mk"
)
# What can be called again, without effects or cost.
PURE = re.compile(
    r"(int|float|str|bool|len|min|max|abs|round|sum|any|all|list|tuple|dict|set|sorted|range|hasattr|getattr|print)$"
    r"|(math|os\.path|base64|urllib\.parse)\.|torch\.device$|json\.loads$|pathlib\b.*Path$|.*\w(Error|Namespace)$"
    r"|.*\.(get|[lr]?strip|lower|upper|split|join|format|encode|decode|startswith|endswith|joinpath|with_\w+)$"
)
CELL_MAGIC = re.compile(r"get_ipython\(\)\.run_cell_magic\('(?:time|capture)', '[^']*', (.*)\)\s*")
MODEL_METHODS = {"eval", "to", "cuda", "half", "requires_grad_"}
MUTATORS = MODEL_METHODS | {"update", "append", "extend", "add", "insert", "setdefault", "add_argument", "set_defaults"}
REMOTE_METHODS = {"remote", "remote_async", "map", "starmap", "close", "spawn", "deploy", "with_options"}
Function = ast.FunctionDef | ast.AsyncFunctionDef
Definition = Function | ast.ClassDef


@dataclass
class Origin:
    """What a value has taken from this machine."""

    probes: set[str] = field(default_factory=set)
    variables: set[str] = field(default_factory=set)
    strings: set[str] = field(default_factory=set)
    """The constants on the way, which may name a variable that a helper reads."""
    visited: set[tuple[object, str]] = field(default_factory=set)

    def describe(self) -> str:
        variables = [f"${name}" if name != ANY_VARIABLE else "the environment" for name in self.variables]
        return ", ".join(sorted([*self.probes, *variables]))


class Scope:
    """The statements of a module that have run, or the body of one of its functions."""

    def __init__(self, statements: list[ast.stmt], namespace: dict[str, Any], parent: Scope | None = None):
        self.statements = statements
        self.namespace = namespace
        self._parent = parent

    def within(self, function: Definition) -> Scope:
        return Scope(function.body, self.namespace, self)

    def setters(self, name: str) -> list[ast.stmt]:
        """Return the statements that have made a name's value, without their parts that do other things."""
        found: list[ast.stmt] = []
        for statement in self.statements:
            part = part_that_sets(statement, name)
            if part and always_sets([part], name) and name not in loaded_names(part) and not self._parent:
                found.clear()  # it starts afresh
            if part:
                found.append(part)
        return found

    @functools.cached_property
    def local_functions(self) -> list[Definition]:
        """The functions and classes that the statements may have called on this machine."""
        functions = {node.name: node for node in self.statements if isinstance(node, Definition)}
        found: list[Definition] = []
        waiting = [node for node in self.statements if not isinstance(node, Definition)]
        while waiting:
            for name in sorted(loaded_names(waiting.pop()) & functions.keys()):
                definition = functions.pop(name)
                if isinstance(definition, Function) or not is_ours(self.namespace.get(name)):
                    found.append(definition)
                    waiting.append(definition)
        return found

    def changers(self, name: str) -> list[Scope]:
        """Return the local functions that assign to a global, or change it."""
        bodies = [self.within(function) for function in self.local_functions if name not in local_names(function)]
        return [body for body in bodies if body.setters(name)]

    def source_of(self, statement: ast.stmt, name: str) -> tuple[Scope, str] | None:
        """If a statement imports a name from a module of the user, return that module and the name there."""
        if not isinstance(statement, ast.ImportFrom):
            return None
        package = (self.namespace.get("__package__") or "").rsplit(".", max(statement.level - 1, 0))[0]
        module = ".".join(filter(None, [package if statement.level else "", statement.module]))
        for alias in statement.names if is_own(module) else []:
            there = name if alias.name == "*" else alias.name
            if (alias.asname or there) == name and hasattr(sys.modules[module], there):
                return scope_of(vars(sys.modules[module])), there
        return None

    def home_of(self, name: str) -> tuple[Scope, str]:
        """Follow a name's import from another module of the user."""
        candidates = self.setters(name) or self.statements  # for `import *`
        sources = [source for statement in candidates if (source := self.source_of(statement, name))]
        return sources[-1] if sources and len(self.setters(name)) <= 1 else (self, name)

    def trace(self, name: str, origin: Origin) -> Origin:
        """Add what a name's value was derived from."""
        place = (self.statements[0] if self.statements else None, name)
        value = self.namespace.get(name)
        if place in origin.visited or inspect.ismodule(value) or is_ours(value):
            return origin
        origin.visited.add(place)
        setters = self.setters(name)
        for statement in setters:
            self._trace_statement(statement, origin)
        for statement in setters or self.statements:
            if source := self.source_of(statement, name):
                source[0].trace(source[1], origin)
        for changer in self.changers(name):
            changer.trace(name, origin)
        if self._parent and not setters:
            self._parent.trace(name, origin)
        return origin

    def trace_attribute(self, name: str, origin: Origin) -> None:
        """Add what a class's methods derive one of its attributes from."""
        for node in ast.walk(ast.Module(self.statements, [])):
            if isinstance(node, ast.Assign) and any(getattr(target, "attr", "") == name for target in node.targets):
                self._trace_statement(node, origin)

    def variables_read(self) -> set[str]:
        """Return the environment variables that the statements and their helpers may have read on this machine."""
        origin = Origin()
        for statement in self.local_code():
            self._trace_statement(statement, origin)
        return origin.variables

    def _trace_statement(self, statement: ast.stmt, origin: Origin) -> None:
        origin.variables |= self.variables_in(statement)
        for node in ast.walk(statement):
            dotted = self.dotted(node)
            if PROBE.match(dotted) or LOCAL.match(dotted):
                origin.probes.add(dotted.lstrip("."))
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                origin.strings.add(node.value)
            if isinstance(node, ast.Try) and any(isinstance(n, ast.Import | ast.ImportFrom) for n in node.body):
                origin.probes.add("an optional import")
            if isinstance(node, ast.Attribute) and is_own(self.dotted(node.value)):
                scope_of(vars(sys.modules[self.dotted(node.value)])).trace(node.attr, origin)
        for name in loaded_names(statement) - local_names(statement):
            self.trace(name, origin)

    def variables_in(self, node: ast.AST) -> set[str]:
        """Return the environment variables that some code reads."""
        match node:
            case ast.Call(func=reader, args=[ast.Constant(str(name)), *rest]) if name.isidentifier():
                pass
            case ast.Subscript(value=reader, slice=ast.Constant(str(name))):
                rest = []
            case ast.Compare(left=ast.Constant(str(name)), ops=[ast.In() | ast.NotIn()], comparators=[reader, *rest]):
                pass
            case _:
                reader, name, rest = node, ANY_VARIABLE, []  # type: ignore[assignment]
        if ENVIRONMENT.match(self.dotted(reader)):
            return {name}.union(*map(self.variables_in, rest))
        return set().union(*map(self.variables_in, ast.iter_child_nodes(node)))

    def dotted(self, node: ast.AST) -> str:
        """Return the full name of an expression such as path.join, whatever the imports call it."""
        if isinstance(node, ast.Attribute):
            return f"{self.dotted(node.value)}.{node.attr}"
        if not isinstance(node, ast.Name):
            return ""
        if node.id not in self.namespace or node.id == "__file__":
            return node.id
        value = self.namespace[node.id]
        if value is os.environ:
            return "os.environ"
        name = value.__name__ if inspect.ismodule(value) else ""
        if inspect.isroutine(value) or inspect.isclass(value):
            name = f"{getattr(value, '__module__', '')}.{getattr(value, '__name__', '')}"
        return re.sub(r"^(posix|nt)\b", "os", re.sub(r"^(posix|nt|generic)path\b", "os.path", name))

    def is_pure(self, statements: Iterable[ast.AST], depth: int = 5) -> bool:
        """Report whether statements can run again, without effects or cost."""
        for node in (node for statement in statements for node in ast.walk(statement)):
            if (
                isinstance(node, ast.For | ast.While | ast.With | ast.Await | ast.Global)
                or self.dotted(node) == "sys.argv"
            ):
                return False
            if isinstance(node, ast.Call) and not self._is_pure_callable(node.func, depth):
                return False
        return True

    def _is_pure_callable(self, node: ast.expr, depth: int) -> bool:
        dotted = self.dotted(node)
        module, _, name = dotted.rpartition(".")
        if is_own(module):
            home = scope_of(vars(sys.modules[module]))
            definitions: list[Any] = [one for one in home.setters(name) if isinstance(one, Definition)]
            body = [part for definition in definitions for part in definition.body]
            value = home.namespace.get(name)
            if inspect.isclass(value) and is_record(value):
                body = [part for part in body if getattr(part, "name", "") == "__post_init__"]
            own = set().union(*map(local_names, definitions))
            stores = [part for part in body if not isinstance(part, Definition | ast.Import | ast.ImportFrom)]
            if any(changed_names(part) - own for part in stores):
                return False
            return bool(definitions) and not is_ours(value) and depth > 0 and home.is_pure(body, depth - 1)
        receiver = self.namespace.get(root_of(node), "")
        if name in ("encode", "decode", "split") and module != "os.path" and not isinstance(receiver, str | bytes):
            return receiver is os or receiver is os.environ  # not model.encode
        if name == "get" and not ENVIRONMENT.match(dotted):  # such as requests.get
            return False
        return bool(PURE.match(dotted) or PROBE.match(dotted) or ENVIRONMENT.match(dotted)) and not LOCAL.match(dotted)

    def assigned_attributes(self) -> set[str]:
        """Return the attributes of modules and classes that the statements may have set."""
        nodes = [node for statement in self.local_code() for node in ast.walk(statement)]
        stores = [node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)]
        return {one.attr for one in stores if isinstance(self.namespace.get(root_of(one)), type | types.ModuleType)}

    def local_code(self) -> list[ast.stmt]:
        """Return the statements that may have run on this machine."""
        return [node for node in self.statements if not isinstance(node, Definition)] + [*self.local_functions]


def sources_of(namespace: dict[str, Any]) -> list[str]:
    """Return the text of a script or module, or a notebook's cells."""
    if "_ih" not in namespace and "__file__" in namespace:  # _ih is IPython's history
        return ["".join(linecache.getlines(namespace["__file__"], namespace))]
    entries = [entry for entry in linecache.cache.values() if len(entry) == 4 and entry[1] is None]
    return history_of(namespace) or ["".join(entry[2]) for entry in entries]


def scope_of(namespace: dict[str, Any]) -> Scope:
    """Return the statements of a script, a module or a notebook's cells, up to the one that is running."""
    cells = [parse(source, namespace.get("__name__") == "__main__") for source in sources_of(namespace)] or [[]]
    if "_ih" not in namespace:
        last = progress_of(namespace)
        cells[-1] = [statement for statement in cells[-1] if statement.lineno <= last]
    return Scope([statement for cell in cells for statement in cell], namespace)


def history_of(namespace: dict[str, Any]) -> list[str]:
    """Return the cells that IPython has run. A cell with %%time becomes the code below that line."""
    return [without_magic(cell) for cell in namespace.get("_ih", [])]


@functools.lru_cache(maxsize=4096)
def without_magic(cell: str) -> str:
    magic = CELL_MAGIC.fullmatch(cell)
    if not magic:
        return cell
    return without_magic(sys.modules["IPython"].get_ipython().transform_cell(ast.literal_eval(magic[1])))


def lines_of(code: types.CodeType) -> list[str]:
    """Return the file or the cell that has a function. Only IPython's history keeps a cell with %%time."""
    for cell in reversed(history_of(vars(sys.modules["__main__"])) if code.co_filename == "<timed exec>" else []):
        with contextlib.suppress(SyntaxError):  # such a cell hasn't run
            flags = code.co_flags & __future__.annotations.compiler_flag
            if code in codes_within(compile(cell, code.co_filename, "exec", flags, dont_inherit=True)):
                return cell.splitlines(keepends=True)
    return inspect.findsource(code)[0]


def progress_of(namespace: dict[str, Any]) -> int:
    """Return the number of a notebook's cells, or the line that a script or module has reached."""
    if "_ih" in namespace:
        return len(namespace["_ih"])
    for frame, line in traceback.walk_stack(sys._current_frames().get(threading.main_thread().ident or 0)):
        if frame.f_globals is namespace and frame.f_code.co_name == "<module>" and "__file__" in namespace:
            return line or 0
    return sys.maxsize


def scope_around(definition: Any, name: str) -> Scope:
    """Return the scope in which a name of a function or class got its value."""
    definition = unwrap(definition)
    if not inspect.isfunction(definition):
        return scope_of(vars(sys.modules[definition.__module__ if inspect.isclass(definition) else "__main__"]))
    scope = scope_of(definition.__globals__)
    code = definition.__code__
    nodes = [node for statement in scope.statements for node in ast.walk(statement)] if name in code.co_freevars else []
    for outer in (node for node in nodes if isinstance(node, Function)):  # from the outside in
        if any(is_source_of(node, code) for statement in outer.body for node in ast.walk(statement)):
            scope = scope.within(outer)
    return scope


def is_source_of(node: ast.AST, code: types.CodeType) -> bool:
    if isinstance(node, Function):
        return (node.name, [*node.decorator_list, node][0].lineno) == (code.co_name, code.co_firstlineno)
    return isinstance(node, ast.Lambda) and ("<lambda>", node.lineno) == (code.co_name, code.co_firstlineno)


@functools.lru_cache(maxsize=4096)
def parse(source: str, is_main: bool) -> list[ast.stmt]:
    statements: list[ast.stmt] = []
    with contextlib.suppress(SyntaxError):  # such a cell hasn't run
        for statement in ast.parse(source).body:
            if isinstance(statement, ast.If) and ast.unparse(statement.test) == "__name__ == '__main__'":
                statements += statement.body if is_main else []
            else:
                statements.append(statement)
    return statements


def always_sets(block: list[ast.stmt], name: str) -> bool:
    for statement in block:
        match statement:
            case ast.If():
                branches = [statement.body, statement.orelse]
            case ast.Try():
                branches = [statement.body + statement.orelse, *(handler.body for handler in statement.handlers)]
            case ast.For() | ast.While() | ast.Match():
                continue
            case _:
                branches = []
        if name in changed_names(statement) and all(always_sets(branch, name) for branch in branches):
            return True
    return False


def part_that_sets(statement: ast.stmt, name: str) -> ast.stmt | None:
    if name not in changed_names(statement):
        return None
    handles_it = any(name in changed_names(handler) for handler in getattr(statement, "handlers", []))
    if isinstance(statement, Definition) or handles_it or not hasattr(statement, "body"):
        return statement
    part = copy.copy(statement)
    for block in ("body", "orelse", "finalbody"):
        if getattr(statement, block, None):
            kept = [part_that_sets(inner, name) for inner in getattr(statement, block)]
            setattr(part, block, [inner for inner in kept if inner] or [ast.Pass()])
    return part


@functools.lru_cache(maxsize=1 << 16)
def changed_names(node: ast.AST) -> frozenset[str]:
    """Return the names that code binds, or whose values it visibly changes."""
    match node:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            return frozenset([node.name])
        case ast.alias():
            return frozenset([node.asname or node.name.partition(".")[0]])
        case ast.Name(ctx=ast.Store()) | ast.Attribute(ctx=ast.Store()) | ast.Subscript(ctx=ast.Store()):
            return frozenset([root_of(node)])
        case ast.Expr(ast.Call(ast.Attribute(owner, method))) if method in MUTATORS:
            return frozenset([root_of(owner)])
        case ast.comprehension():
            return frozenset()
    return frozenset().union(*map(changed_names, ast.iter_child_nodes(node)))


def name_filled_by(node: ast.AST) -> str | None:
    """Return the name in a loader such as `if model is None:`, or None."""
    match node:
        case ast.If(
            ast.Compare(ast.Name(name), [ast.Is()], [ast.Constant(None)]) | ast.UnaryOp(ast.Not(), ast.Name(name)),
            orelse=[],
        ):
            return name
    return None


def root_of(node: ast.AST) -> str:
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node.id if isinstance(node, ast.Name) else ""


@functools.lru_cache(maxsize=1 << 16)
def loaded_names(node: ast.AST) -> set[str]:
    """Return the names whose values code uses on this machine."""
    return set(walk_loaded(node))


def walk_loaded(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.Attribute(ast.Name(), method) if method in REMOTE_METHODS:
            return
        case ast.Name(name, ast.Load()) | ast.AugAssign(ast.Name(name)):
            yield name
        case ast.Call(ast.Attribute(attr="run_line_magic" | "run_cell_magic"), arguments):  # such as %time
            code = " ".join(str(getattr(argument, "value", "")) for argument in arguments)
            yield from re.findall(r"\w+", code)
    for child in ast.iter_child_nodes(node):
        yield from walk_loaded(child)


@functools.lru_cache(maxsize=1 << 16)
def local_names(definition: ast.AST) -> set[str]:
    nodes = list(ast.walk(definition)) if isinstance(definition, Definition) else []
    names = {node.arg for node in nodes if isinstance(node, ast.arg)}
    names |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    return names.difference(*(node.names for node in nodes if isinstance(node, ast.Global)))
