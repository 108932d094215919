"""What a deployed function's task runs before it serves, if the deploy names no call to warm up with."""

import ast
import builtins
import contextlib
import inspect
import re
from collections.abc import Iterable, Iterator
from typing import Any

from ._classes import is_own, namespace_of, unwrap
from ._source import look_up, read_definition

ADVICE = 'deploy with the arguments of a real call, such as warm_up={"text": "hello"}'
SETTING = re.compile(r"(\w+\.)?(environ\[.*\] = |(environ\.(setdefault|update)|load_dotenv|chdir|set_default_\w+)\()")
"""A statement that changes what later imports and loaders do."""


class Loaders:
    """Runs the imports of a function and of its helpers, and their calls of cached functions.

    Calls in branches run too: a deploy that fails for an unused model is better than a broken model that serves.
    """

    def __init__(self, instance: object):
        self._instance = instance
        self._visited: set[object] = set()
        self._skipped_setting = ""

    def visit(self, function: Any) -> None:
        function = unwrap(function)
        if not inspect.isfunction(function) or not is_own(function.__module__) or function in self._visited:
            return
        self._visited.add(function)
        body = body_of(function)
        nodes = list(in_source_order(body))
        known = {**outer_names(function, nodes), "self": self._instance}
        calls = {call.func: call for call in calls_among(nodes)}
        for node in nodes:
            if isinstance(node, ast.Import | ast.ImportFrom) and node in body:
                self._run(node, known)
            elif isinstance(node, ast.Assign | ast.Expr) and SETTING.match(ast.unparse(node)):
                self._skipped_setting = ast.unparse(node)
            elif isinstance(node, ast.Name | ast.Attribute):
                self._follow(node, calls.get(node), known)

    def _follow(self, name: ast.expr, call: ast.Call | None, known: dict[str, Any]) -> None:
        receiver, _, method = ast.unparse(name).partition(".")
        value = getattr(type(self._instance), method, None) if receiver == "self" else look_up(name, known)
        if call and is_cached(value) and names_in(call) <= known.keys():
            self._run(call, known)
        else:
            self.visit(value)

    def _run(self, node: ast.AST, known: dict[str, Any]) -> None:
        source = ast.unparse(node)
        if self._skipped_setting:
            raise RuntimeError(f"`{source}` can't be tried alone, since it follows `{self._skipped_setting}`: {ADVICE}")
        try:
            exec(source, known)
        except Exception as error:
            raise RuntimeError(f"`{source}` failed. If it is optional, or needs other statements, {ADVICE}") from error


def is_cached(value: Any) -> bool:
    cache = inspect.unwrap(value, stop=lambda wrapper: hasattr(wrapper, "cache_info"))
    return hasattr(type(cache), "cache_info") and not inspect.iscoroutinefunction(unwrap(value))


def in_source_order(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    for node in nodes:
        yield node
        yield from in_source_order(ast.iter_child_nodes(node))


def body_of(function: Any) -> list[ast.stmt]:
    with contextlib.suppress(OSError, TypeError):  # it has no source
        return read_definition(function)[1].body
    return []


def outer_names(function: Any, nodes: list[ast.AST]) -> dict[str, Any]:
    """Return the names that a function can read and doesn't assign."""
    assigned = {*function.__code__.co_varnames, *function.__code__.co_cellvars}
    assigned |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    assigned |= {node.arg for node in nodes if isinstance(node, ast.arg)}
    return {name: value for name, value in (vars(builtins) | namespace_of(function)).items() if name not in assigned}


def calls_among(nodes: list[ast.AST]) -> Iterator[ast.Call]:
    for node in nodes:
        match node:
            case ast.Call(ast.Attribute(attr="to_thread"), [called, *arguments]):
                yield ast.Call(called, arguments, node.keywords)
            case ast.Call(ast.Attribute(attr="run_in_executor"), [_, called, *arguments]):
                yield ast.Call(called, arguments, [])
            case ast.Call():
                yield node


def names_in(call: ast.Call) -> set[str]:
    return {node.id for node in ast.walk(call) if isinstance(node, ast.Name)}
