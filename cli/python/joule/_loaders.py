"""What a deployed function's task runs before it serves, if the deploy names no call to warm up with."""

import ast
import builtins
import contextlib
import inspect
from collections.abc import Iterator
from typing import Any

from ._classes import is_own, namespace_of, unwrap
from ._source import look_up, read_definition


def run_loaders(function: Any, instance: object) -> None:
    """Run the imports of a function and of its helpers, and their calls of cached functions.

    No condition is considered: a deploy that fails for an unused model is better than a broken model that serves.
    """
    reached = [unwrap(function)]
    for caller in reached:
        body = body_of(caller)
        nodes = [node for statement in body for node in ast.walk(statement)]
        known = {**outer_names(caller, nodes), "self": instance}
        for statement in body:
            if isinstance(statement, ast.Import | ast.ImportFrom):
                run(statement, known)
        calls = {call.func: call for call in calls_among(nodes)}
        names = [node for node in nodes if isinstance(node, ast.Name | ast.Attribute)]
        for name in sorted(names, key=lambda node: (node.lineno, node.col_offset)):
            receiver, _, method = ast.unparse(name).partition(".")
            value = getattr(type(instance), method, None) if receiver == "self" else look_up(name, known)
            helper = unwrap(value)
            if not inspect.isfunction(helper) or not is_own(helper.__module__):
                continue
            is_cached = hasattr(value, "cache_info") and not inspect.iscoroutinefunction(helper)
            if is_cached and name in calls and names_in(calls[name]) <= known.keys():
                run(calls[name], known)
            elif helper not in reached:
                reached.append(helper)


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
            case ast.Call():
                yield node


def names_in(call: ast.Call) -> set[str]:
    return {node.id for node in ast.walk(call) if isinstance(node, ast.Name)}


def run(node: ast.AST, known: dict[str, Any]) -> None:
    source = ast.unparse(node)
    try:
        exec(source, known)
    except Exception as error:
        advice = "If it is optional, or needs the statements before it, deploy with warm_up={a call's arguments}"
        raise RuntimeError(f"`{source}` failed when the task tried it alone. {advice}") from error
