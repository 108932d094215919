"""The workers of a function, or of a class's instance. They are replaced when anything that they got has changed."""

import base64
import contextlib
import functools
import hashlib
import json
import threading
import weakref
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ._aliases import Objects
from ._bundle import Bundle
from ._classes import is_record, result_classes
from ._errors import InvalidError
from ._flags import items_of, login_of, only
from ._leaks import Variables
from ._maps import Map, deciding_flags, prepare_state
from ._options import MapOptions
from ._output import warn
from ._pickles import Packed
from ._plain import keeps_tuples
from ._protocol import CACHE_DIR, CODE_DIR, COMMAND, LINE_BYTES, PICKLED
from ._results import Classes
from ._session import Session
from ._uploads import Uploads, upload
from ._values import Encoder

PORT = 8080


@dataclass(frozen=True)
class Environment:
    """The arguments of joule.function."""

    image: str
    pip: list[str]
    setup: list[str]
    project: Path | None
    options: Mapping[str, object]


@dataclass(frozen=True)
class Request:
    line: str
    definitions: Mapping[str, Any]
    """The classes and functions that its arguments name."""
    objects: Objects = field(default_factory=dict)


def request_of(args: Sequence[Any], kwargs: Mapping[str, Any], *more: object, function: Any = None) -> Request:
    """JSON is faster for a small call, and needs no signature. A pickle carries what JSON would refuse or change."""
    value = [list(args), dict(kwargs), *more]
    with contextlib.suppress(TypeError, RecursionError):
        return json_request(value, Encoder(is_exact=True), keeps_tuples(function, in_result=False))
    try:
        packed = Packed(value)
    except TypeError as error:
        raise TypeError(f"an argument can't be sent: {error}") from None
    if packed.has_generator:
        warn("an argument has a random generator. Calls that get the same one draw the same numbers")
    return checked(PICKLED + base64.b64encode(packed.data).decode(), packed.definitions, packed.objects)


def json_request(value: list[Any], encoder: Encoder, keep_tuples: bool) -> Request:
    line = json.dumps(encoder.encode(value, keep_tuples))
    if "tuple" in encoder.changed:
        warn("a tuple in the arguments arrives as a list. To keep it, annotate its parameter as a tuple")
    return checked(line, encoder.definitions, encoder.seen or {})


def checked(line: str, definitions: Mapping[str, Any], objects: Objects) -> Request:
    if len(line) >= LINE_BYTES:
        message = f"the arguments must have less than {LINE_BYTES >> 20} MiB as JSON (got {len(line) >> 20} MiB)"
        raise InvalidError(message, "invalid", ["put large data into a volume"])
    return Request(line, definitions, objects)


class Pool:
    def __init__(self, target: Any, environment: Environment, constructor: Request | None = None):
        self.environment = environment
        self._target = target
        self._constructor = constructor or Request("", {})
        self._lock = threading.Lock()
        self._starts_slowly = bool(environment.pip or environment.setup or self._constructor.line)
        self._uploads = Uploads()
        self._variants: dict[str, Pool] = {}
        self._definitions: dict[str, Any] = {}  # that the calls of .remote() have named
        self._bundle: Bundle | None = None
        self._fingerprint = ""
        self._session: Session | None = None
        self._sessions: weakref.WeakSet[Session | Map] = weakref.WeakSet()  # all that may have workers
        weakref.finalize(self, close_all, self._sessions)  # also when Python exits

    def reserve(self, request: Request) -> tuple[Session, Classes]:
        """Return workers with the current code for one call, and the classes that its result may have."""
        options = self.environment.options
        Variables(options).refuse_secrets(request.line, "an argument")
        with self._lock:
            definitions = {**self._definitions, **request.definitions}
            bundle = self._bundle
            if not bundle or definitions != self._definitions or not bundle.is_current():
                bundle = self.bundle(options, definitions)
                fingerprint = bundle.fingerprint()
                if self._session and fingerprint != self._fingerprint:
                    self._session.retire()
                self._bundle, self._fingerprint, self._definitions = bundle, fingerprint, definitions
            bundle.aliases.check(request.objects)
            if not self._session or not self._session.reserve():
                self._session = Session([self.environment.image, *COMMAND], self.map_options(bundle, options))
                self._session.reserve()
                self._sessions.add(self._session)
            return self._session, bundle.classes

    def close(self) -> None:
        self._bundle = None  # the next call reads all globals again
        close_all(self._sessions)
        for variant in list(self._variants.values()):
            variant.close()

    def with_options(self, options: Mapping[str, object]) -> "Pool":
        """Return the pool for other options. Equal options share their workers."""
        environment = replace(self.environment, options={**self.environment.options, **options})
        variant = Pool(self._target, environment, self._constructor)
        variant._uploads = self._uploads
        return self._variants.setdefault(repr(sorted(options.items())), variant)

    def map(self, requests: Iterable[Request], options: Mapping[str, object], return_exceptions: bool) -> Map:
        project = self.environment.project
        output = Path(str(options.get("output"))).absolute()
        if options.get("output") and project and output.is_relative_to(project):
            raise ValueError(f"output: must lie outside the project, or the map couldn't resume (got {output})")
        definitions: dict[str, Any] = {}
        variables = Variables(options)

        def lines() -> Iterator[str]:
            aliases = None
            for request in requests:
                variables.refuse_secrets(request.line, "an argument")
                if not aliases or request.definitions.keys() - definitions.keys():
                    aliases = self.bundle(options, {**definitions, **request.definitions}).aliases
                aliases.check(request.objects)
                definitions.update(request.definitions)
                yield request.line

        arguments = [self.environment.image, *COMMAND]
        bundle = functools.cache(lambda: self.bundle(options, definitions))
        state, inputs = prepare_state(lines(), lambda: [*arguments, bundle().fingerprint(), *deciding_flags(options)])
        settings = {"together": self._starts_slowly, **self.map_options(bundle(), options)}
        started = Map(arguments, state, inputs, settings, return_exceptions, bundle().classes)
        started.owner = self
        self._sessions.add(started)
        return started

    def bundle(
        self, options: Mapping[str, object], definitions: Mapping[str, Any], is_served: bool = False, warm_up: str = ""
    ) -> Bundle:
        settings = {
            "pip": self.environment.pip,
            "setup": self.environment.setup,
            "checked": bool(options.get("check")),
            "constructor": self._constructor.line,
            "is_served": is_served,
            "warm_up": warm_up,
        }
        Variables(options).refuse_secrets(" ".join(map(str, items_of("env", options.get("env")))), "env=")
        for line in (warm_up, self._constructor.line):
            Variables(options).refuse_secrets(line, "an argument")
        if self._constructor.line:  # or the first argument of such a class would load the model again
            expected = {key: kind for key, kind in result_classes([self._target]).items() if is_record(kind)}
            definitions = {**expected, **definitions}
        named = {**self._constructor.definitions, **definitions}
        bundle = Bundle(self._target, named, self.environment.project, settings, Variables(options))
        bundle.aliases.check(self._constructor.objects)
        return bundle

    def map_options(self, bundle: Bundle, options: Mapping[str, object]) -> dict[str, object]:
        return only({**self.serving_defaults(), **self.task_options(bundle, options)}, MapOptions)

    def serving_defaults(self) -> dict[str, object]:
        limit = "1h" if self._starts_slowly else None  # it includes the installation, and a model's download
        return {"concurrency": 1, "port": PORT, "start_limit": limit}

    def task_options(self, bundle: Bundle, options: Mapping[str, object], is_run: bool = False) -> dict[str, object]:
        """Upload a bundle, and return the options of any task that runs it."""
        image, pip, setup = self.environment.image, self.environment.pip, self.environment.setup
        defaults: dict[str, object] = {}
        if not any(options.get(name) for name in ("gpu", "gpus", "gpu_memory")):
            defaults["memory"] = "1GiB"
        elif pip:
            defaults["default_cuda"] = "13"  # as PyPI's torch needs from 2.11 on
        name = "in.python-" + name_for(str(self.environment.project or self._target.__qualname__))
        send = self._uploads.upload_once if is_run else upload
        code = f"{name}@{send(bundle, name, login_of(options))}:{CODE_DIR}:in"
        caches = [*items_of("cache", options.get("cache")), f"python-{name_for(image, *pip, *setup)}:{CACHE_DIR}"]
        return {**defaults, **options, "cache": caches, "volume": [*items_of("volume", options.get("volume")), code]}


def close_all(sessions: Iterable[Session | Map]) -> None:
    for session in list(sessions):
        session.close()


def name_for(*parts: str) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:12]
