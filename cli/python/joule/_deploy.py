"""Functions that are apps: .deploy() and lookup()."""

from __future__ import annotations

import json
import shlex
import threading
import weakref
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ._apps import App, run_deploy
from ._calls import Call, in_thread
from ._classes import loaded_classes
from ._flags import check_names, describe_login, login_of, only
from ._options import DeployOptions, StopOptions
from ._output import show, warn
from ._pool import Pool, Request, close_all, json_request
from ._program import Json
from ._protocol import command_for
from ._results import Classes
from ._session import Session
from ._spawn import refuse_resume, retries_of, writes_volume
from ._values import Encoder

if TYPE_CHECKING:
    from typing_extensions import Unpack


def deploy(pool: Pool, facts: Json, warm_up: Request, given: Mapping[str, object]) -> App:
    check_names(given, DeployOptions)
    for name in given.keys() & {"command", "port", "health", "worker"}:
        raise TypeError(f"{name}: a function sets it by itself")
    options = dict(pool.environment.options)
    is_scheduled = bool(given.get("schedule"))
    for name in ("max", "concurrency", "idle") if is_scheduled else ():
        options.pop(name, None)
    options |= {name: value for name, value in given.items() if value is not None}
    if options.get("check"):
        raise ValueError("check: an app's results can't be checked")
    refuse_resume(options)
    if writes_volume(options):
        raise ValueError(f"volume: an app can only read a volume, so add :ro (got {options['volume']!r:.100})")
    bundle = pool.bundle(options, warm_up.definitions, is_served=not is_scheduled, warm_up=warm_up.line)
    if is_scheduled:
        defaults: Json = {"command": shlex.join([*command_for("_once"), json.dumps([[], {}, facts["method"]])])}
        facts = {"is_scheduled": True, "retries": retries_of(options)}
    else:
        facts = {"classes": sorted(bundle.classes), **facts}
        defaults = {"command": shlex.join(command_for("_endpoint")), "require_key": True, **pool.serving_defaults()}
        if not warm_up.line:
            warn("without warm_up=, tasks don't call the function before they serve, so they can miss a broken model")
    settings = only({**defaults, **pool.task_options(bundle, options)}, DeployOptions)
    app = run_deploy(pool.environment.image, settings, f"--function={json.dumps(facts)}")
    if app.url and not options.get("dry_run"):
        show(f"{app.name} takes calls at {app.url}\n")
    return app


class DeployedFunction:
    """A function that .deploy() has made an app."""

    def __init__(self, name: str, options: Mapping[str, object]):
        self.name = name
        self._tasks = Tasks(name, options)

    def remote(self, /, *args: Any, **kwargs: Any) -> Any:
        """Call the function. If its host is lost, the call is repeated on another."""
        call = Call(self._tasks, self._request(args, kwargs))
        return call if self._tasks.yields() else call.result()

    async def remote_async(self, /, *args: Any, **kwargs: Any) -> Any:
        """Like remote(), but the event loop goes on meanwhile. Cancelling it ends the call."""
        call = Call(self._tasks, self._request(args, kwargs))
        return await in_thread(lambda: call if self._tasks.yields() else call.result(), call.close)

    def _request(self, args: Any, kwargs: dict[str, Any]) -> Request:
        """An app takes no pickles, since it can't tell its customer from others who have a key."""
        return json_request([list(args), kwargs], Encoder(), self._tasks.keeps_tuples)


class Tasks:
    """The way to an app's tasks. It takes a Pool's place for a Call."""

    def __init__(self, name: str, options: Mapping[str, object]):
        self._name = name
        self._options = options
        self._lock = threading.Lock()
        self._session: Session | None = None
        self._classes: Classes = {}
        self.keeps_tuples = False
        self._sessions: weakref.WeakSet[Session] = weakref.WeakSet()
        weakref.finalize(self, close_all, self._sessions)  # also when Python exits

    def reserve(self, request: Request | None = None) -> tuple[Session, Classes]:
        with self._lock:
            if not self._session or not self._session.reserve():
                self._session = Session([self._name], self._options, "lookup")
                self._session.reserve()
                self._sessions.add(self._session)
            self.keeps_tuples = self._session.facts().get("tuples", False)
            keys = self._session.facts()["classes"]
            if request and list(self._classes) != keys:  # the program may have imported them since the last call
                self._classes = loaded_classes(keys)
            return self._session, self._classes

    def yields(self) -> bool:
        session, _ = self.reserve()
        session.release(None)
        return bool(session.facts()["yields"])

    def close(self) -> None:
        close_all(self._sessions)


_looked_up: dict[str, DeployedFunction] = {}  # so that `joule.lookup(name).remote(x)` in a loop starts one program


def lookup(name: str, **options: Unpack[StopOptions]) -> DeployedFunction:
    """Return a deployed function, on any machine with your login."""
    check_names(options, StopOptions)
    function = _looked_up.setdefault(name + describe_login(options), DeployedFunction(name, login_of(options)))
    function._tasks.yields()  # raises if there is no such function
    return function
