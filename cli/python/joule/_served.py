"""The worker of a deployed function. Its callers may be strangers, and it must be warm before it gets calls."""

import functools
import inspect
import json
import os
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from . import _plain, _worker
from ._classes import loaded_classes, unwrap
from ._loaders import Loaders
from ._protocol import CONCURRENCY_VARIABLE, FACTS_VARIABLE, PLAIN, RESULT, line_of
from ._restore import load
from ._values import decode, encode
from ._worker import Call, Worker


class ServedWorker(Worker):
    def __init__(self, settings: dict[str, Any], cache: Path, needs_setup: bool):
        super().__init__(settings, cache, needs_setup)
        facts = json.loads(os.environ[FACTS_VARIABLE])
        self._method, self._yields = facts["method"], facts["yields"]
        try:
            if not self.failure:
                function = getattr(self._target, self._method) if self._method else self._target
                if settings["warm_up"]:
                    self._warm_up(function, *load(settings["warm_up"]))
                else:
                    Loaders(self._target).visit(function)
                self._parameters = _plain.Parameters(function)
        except BaseException as error:
            self.failure = _worker.describe(error)
        if self.failure:
            print(json.loads(self.failure[1:])["error"], file=sys.stderr, flush=True)
            os._exit(1)  # its threads must not keep it alive
        self._classes = {key.partition(":")[2]: kind for key, kind in loaded_classes(facts["classes"]).items()}

    def _warm_up(self, function: Any, args: list[Any], kwargs: dict[str, Any]) -> None:
        connection, caller = socket.socketpair()  # with a caller that never hangs up
        with connection, caller:
            call = Call(connection, is_checked=False)
            call.encode = encode_for_some_caller
            is_async = inspect.iscoroutinefunction(unwrap(function)) or inspect.isasyncgenfunction(unwrap(function))
            if is_async or int(os.environ[CONCURRENCY_VARIABLE]) == 1:
                self._run(call, args, kwargs, self._method)
                return
            with ThreadPoolExecutor() as threads:  # later calls don't run in the main thread either
                threads.submit(self._run, call, args, kwargs, self._method).result()

    def _last_line(self, call: Call, request: bytes) -> bytes:
        if not request.startswith(PLAIN):
            args, kwargs = decode(json.loads(request), self._find_class)
            return line_of(RESULT, self._run(call, args, kwargs, self._method, self._yields))
        try:
            args, kwargs = self._parameters.read(request[1:])
        except _plain.WrongArguments as error:
            return line_of(PLAIN, str(error))
        call.encode = _plain.json_of
        result = self._run(call, args, kwargs, self._method)
        is_generator = isinstance(result, dict) and result.get("$generator") is call.items
        return line_of(RESULT, call.items if is_generator else result)

    def _find_class(self, key: str) -> type:
        """The caller may have the class in another module."""
        name = key.partition(":")[2]
        if name not in self._classes:
            raise TypeError(f"{name:.80} is no dataclass, enum, named tuple or model that the deployed function names")
        return self._classes[name]


def encode_for_some_caller(result: Any) -> Any:
    """Fail for a result that neither an HTTP client nor the library could get."""
    try:
        return _plain.json_of(result)
    except Exception:
        return encode(result, False)


main = functools.partial(_worker.main, kind=ServedWorker)
