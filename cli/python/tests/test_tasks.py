"""The commands of spawned and deployed functions, from real bundles and without a cluster."""

import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from differential import run
from signer import MODULUS, signature

import joule
from joule._classes import loaded_classes
from joule._pool import request_of
from joule._results import result_of
from joule._spawn import read_result, record_of

SERVER = """
from joule._endpoint import AppSupervisor
server = AppSupervisor(("127.0.0.1", 0), "cache")
print(server.server_port, flush=True)
server.serve_forever()
"""

BUNDLE = """
request = {warm_up} is not None and work._warm_up_request({warm_up})
work._pool.bundle({{}}, {{}}, True, request.line if request else "").write(pathlib.Path("../in"))
"""


def task_of(program: str, warm_up: object = None, **facts: object) -> dict[str, Any]:
    """Bundle the function `work`, and return the arguments for a process of its task."""
    done = run(f"import pathlib\n{program}\n{BUNDLE.format(warm_up=warm_up)}")
    assert done.returncode == 0, done.stderr
    variables = {
        "": json.dumps(facts),
        "_CONCURRENCY": facts.get("concurrency", "1"),
        "_PATH": "/secret",
        "_SECONDS": facts.get("seconds", "60"),
    }
    env = {f"JOULE_FUNCTION{name}": value for name, value in variables.items()}
    return {"cwd": "in", "env": {**env, "PATH": facts.get("path", "/nowhere")}, "text": True}


@contextlib.contextmanager
def serve(program: str, **facts: object) -> Iterator[int]:
    """Yield the port, or 0 if the task ends without one."""
    task = task_of(program, **{"classes": [], "method": "", "yields": False, **facts})
    command = [sys.executable, "-c", SERVER]
    with open("log", "w") as log, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, **task) as server:
        try:
            assert server.stdout
            yield int(server.stdout.readline() or 0)
        finally:
            server.kill()


def ask(port: int, body: Any, path: str = "/", method: str = "POST", headers: Any = None) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode().strip()


def test_any_client_gets_json_and_nothing_else() -> None:
    program = """
import os
from datetime import date
@remote
def work(day: "date", then="answer"):
    print("private", then)
    yield {"answer": lambda: day.year, "crash": lambda: os._exit(3)}[then]()
"""
    day = '{"day": "2026-01-02"'
    with serve(program) as port:
        assert ask(port, iter([day.encode(), b"}"])) == (200, "[2026]")
        assert ask(port, '{"day": 1}') == (400, '{"error": "day: must be an ISO date (got 1)"}')
        error = '{"error": "the function has %s; the app\'s log says more"}'
        assert ask(port, day + ', "then": "private"}') == (500, error % "raised KeyError")
        assert ask(port, day + ', "then": "crash"}') == (500, error % "crashed")
        assert ask(port, day + "}") == (200, "[2026]")
        assert ask(port, None, method="GET")[0] == 405
        assert ask(port, day + "}", "/?then=crash")[0] == 400
        assert ask(port, "[[], {}]", "/secreT")[0] == 404
        assert ask(port, None, headers={"Content-Length": 65 << 20})[0] == 413
        assert ask(port, '[[{"$date": ["2026-01-02"]}], {}]', "/secret")[1].count("private") == 1
        for argument in ['{"$name": ["os:system"]}', '{"$object": ["joule._pool:Request", {}]}']:
            assert "private" not in ask(port, f"[[{argument}], {{}}]", "/secret")[1]
    assert "KeyError: 'private'" in Path("log").read_text()
    assert "Request is no dataclass" in Path("log").read_text()


def test_a_worker_unpickles_only_what_its_program_has_signed() -> None:
    request = request_of([bytearray(1)], {}).line
    other = request_of([bytearray(2)], {}).line
    task = task_of("@remote\ndef work(data): return len(data)")
    task["env"]["JOULE_FUNCTION_SIGNER"] = f"{MODULUS:x}"
    command = [sys.executable, "-c", SERVER.replace("AppSupervisor", "Supervisor")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, **task) as server:
        try:
            assert server.stdout
            port = int(server.stdout.readline())
            assert ask(port, request, headers={"Joule-Signature": signature(request.encode())}) == (200, "1")
            for wrong in [signature(other.encode()), "", "0" * 512, "1", "f" * 512, "-" + "1" * 511]:
                assert ask(port, request, headers={"Joule-Signature": wrong})[0] == 403
            assert ask(port, request)[0] == 403
            assert "JSONDecodeError" in ask(port, " " + request)[1]
        finally:
            server.kill()


def test_an_app_unpickles_nothing() -> None:
    request = request_of([bytearray(1)], {}).line
    with serve("@remote\ndef work(data): return len(data)") as port:
        assert ask(port, request, "/secret", headers={"Joule-Signature": signature(request.encode())})[0] == 403
        assert ask(port, request)[0] == 400


@pytest.mark.parametrize(("hint", "kind"), [("tuple[int, int]", "tuple"), ("list", "list")])
def test_an_app_says_whether_it_takes_tuples(hint: str, kind: str) -> None:
    program = f"""
import joule._function
joule._function.deploy = lambda pool, facts, *_: print("tuple" if facts["tuples"] else "list")
@remote
def work(cell: {hint}): ...
work.deploy()
"""
    assert run(program).stdout == f"{kind}\n"


CACHED = "import functools\n@functools.lru_cache(1)\ndef model(path='/default'): open(path)\n"
TIMED = "def timed(inner): return functools.wraps(inner)(lambda: inner())\n"
SLEEPER = """
import os, time
@remote
def work(seconds=0):
    print("sleeps", seconds, file=open("said", "a"), flush=True)
    time.sleep(seconds)
    return os.getpid()
"""


def test_a_client_that_hangs_up_costs_no_process() -> None:
    with serve(SLEEPER) as port:
        first = ask(port, "")
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as impatient:
            impatient.request("POST", "/", '{"seconds": 2}')
            while "sleeps 2" not in Path("in/said").read_text():
                time.sleep(0.01)
        assert ask(port, "") == first


def test_a_plain_call_ends_at_the_time_limit() -> None:
    with serve(SLEEPER, seconds="0.1") as port:
        assert [ask(port, '{"seconds": 3600}')[0] for _ in range(2)] == [504, 504]


def test_a_call_of_the_library_ends_at_the_time_limit_without_the_gateway() -> None:
    with serve(SLEEPER, seconds="0.1") as port:
        assert "time limit of 0.1 s" in ask(port, "[[30], {}]", "/secret")[1]


@pytest.mark.parametrize(
    ("program", "cause"),
    [
        ("@remote\ndef work():\n  'Text.'\n  import nosuch", "No module named 'nosuch'"),
        (CACHED + "import asyncio\n@remote\nasync def work(): await asyncio.to_thread(model)", "'/default'"),
        (CACHED + "DIR = '/a'\n@remote\ndef work(): model(f'{DIR}/b')", "'/a/b'"),
        (CACHED + "PATH = None\n@remote\ndef work(): model(PATH)", "NoneType"),
        (CACHED + "@remote\ndef work(): model('/' + str(7))", "'/7'"),
        (CACHED + "import sys\n@remote\ndef work(): sys.path.append('/a'), model()", "such as warm_up="),
        (CACHED + "import os\n@remote\ndef work(): model(os.environ['UNSET'])", "KeyError: 'UNSET'"),
        (CACHED + "C = {'a': 'b'}\n@remote\ndef work(): model('/{}'.format(C.get('a')))", "'/b'"),
        (CACHED + "C, K = {}, 'a'\n@remote\ndef work():\n  print()\n  model(C.get(K, '/b'))", "'/b'"),
        (CACHED + "import os\nK = 'A'\n@remote\ndef work(): model(os.environ.get(K, '/b'))", "'/b'"),
        (CACHED + "def helper(a): model()\n@remote\ndef work(a): list(map(helper, a))", "'/default'"),
        ("@remote\ndef work(a):\n  print(a)\n  import nosuch", "No module named 'nosuch'"),
        (CACHED + "@remote\ndef work(loop): loop.run_in_executor(None, model, '/b')", "'/b'"),
        (CACHED + TIMED + "@timed\n@functools.cache\ndef load(): open('/b')\n@remote\ndef work(): load()", "'/b'"),
        ("M = None\n@remote\ndef work():\n  global M\n  if M is None: M = open('/b')", "'/b'"),
        ("M = None\ndef get():\n  global M\n  if not M: M = open('/b')\n@remote\ndef work(): get()", "'/b'"),
        ("M = None\ndef fill(): open('/b')\n@remote\ndef work():\n  global M\n  if M is None: fill()", "'/b'"),
        (CACHED + "def helper(): model()\n@remote\ndef work(): helper()", "'/default'"),
        (CACHED + "A, B = '/a', '/b'\n@remote\ndef work(A=A): model(A), model(path=B)", "'/b'"),
        ("from functools import cache\n@cache\ndef model(): open('/no')\n@remote\ndef work(): model()", "'/no'"),
        ("import os\n@joule.cls(**ON)\nclass M:\n  def __init__(self): os._exit(0)\nwork = M()", "exited with code 0"),
    ],
)
def test_a_version_that_cannot_start_opens_no_port(program: str, cause: str) -> None:
    with serve(program) as port:
        assert port == 0
    assert cause in Path("log").read_text()


@pytest.mark.parametrize(
    ("program", "cause"),
    [
        (CACHED + "import sys\n@remote\ndef work():\n  if sys.path: sys.path.append('a')\n  model()", "follows"),
        (CACHED + "import sys\n@remote\ndef work(a):\n  if a: sys.path.append(a)\n  model()", "follows"),
        (CACHED + "@remote\ndef work(a):\n  if a: return model('/branch')", "FileNotFoundError"),
        (CACHED + "@remote\ndef work():\n  try: return model()\n  except OSError: raise", "FileNotFoundError"),
        ("M = None\n@remote\ndef work(id):\n  global M\n  if M is None: M = id", "only during a call: id"),
        ("M = None\n@remote\ndef work(a):\n  global M; b = 1\n  if not M: a += 1; b += 1", "during a call: a, b"),
        (CACHED + "def helper(): model()\n@remote\ndef work(a):\n  if a: helper()", "FileNotFoundError"),
        (CACHED + "STATS = {}\n@remote\ndef work():\n  STATS['calls'] = 1\n  model()", "follows"),
    ],
)
def test_a_doubtful_loader_is_skipped_with_a_warning(program: str, cause: str) -> None:
    with serve(program) as port:
        assert port
    assert re.search(f"warning: .* is left to .*{cause}", Path("log").read_text())


def test_the_text_of_an_annotation_sends_no_global() -> None:
    program = """
from typing import Annotated
token = "of the laptop"
@remote
def work(text: Annotated[str, "one token"] = ""):
    return 1
"""
    with serve(program) as port:
        assert "of the laptop" not in Path("in/joule_function.py").read_text()
        assert not any(b"of the laptop" in path.read_bytes() for path in Path().glob("in/joule/state/*"))
        assert ask(port, "") == (200, "1")


@pytest.mark.parametrize(
    "statement",
    [
        "model(path)",
        "[model(PATH) for PATH in [path]]",
        "(lambda PATH: model(PATH))(path)",
        "global PATH; PATH = path; model(PATH)",
        "try: import optional\n  except ImportError: pass",
        "os.mkdir('only once'), model.cache_info()",
        "helper()\ndef helper(): os.mkdir('only once'); return False and helper()",
        "os.environ['A'] = 'b'",
    ],
)
def test_without_a_warm_up_call_nothing_else_runs(statement: str) -> None:
    with serve(f"{CACHED}import os\nPATH = '/no'\n@remote\ndef work(path, default=PATH):\n  {statement}") as port:
        assert ask(port, '{"path": "/dev/null"}') == (200, "null")


@pytest.mark.parametrize(
    "statement",
    [
        "with contextlib.suppress(OSError): model()",
        "if STATE: model()",
        "sys.path.append('/vendor'), helper()",
        "STATE['file'] = '/dev/null'; model(STATE['file'])",
    ],
)
def test_a_warm_up_call_replaces_the_loaders(statement: str) -> None:
    Path("vendor").mkdir()
    Path("vendor/vendored.py").touch()
    statement = statement.replace("/vendor", str(Path("vendor").absolute()))
    program = f"import contextlib, sys\ndef helper(): import vendored\n@remote\ndef work():\n  {statement}"
    with serve(CACHED + "STATE = {}\n" + program, warm_up={}) as port:
        assert ask(port, "") == (200, "null")


@pytest.mark.parametrize("path", ["/dev/null", "/missing"])
@pytest.mark.parametrize(
    "function",
    [
        "def work(path, /): return [open(path).read()]",
        "def work(path): yield open(path).read()",
        "async def work(path): return await asyncio.sleep(0.01, [open(path).read()])",
        "async def work(*, path): yield open(path).read()",
    ],
)
def test_a_task_serves_only_after_its_warm_up_call(function: str, path: str) -> None:
    with serve(f"import asyncio\n@remote\n{function}", warm_up={"path": path}, concurrency="2") as port:
        if path == "/missing":
            assert port == 0
            assert "'/missing'" in Path("log").read_text()
        else:
            assert ask(port, '{"path": "/dev/null"}') == (200, '[""]')


@pytest.mark.parametrize(
    ("statement", "concurrency", "serves"),
    [
        ("return object()", "1", False),
        ("import array; return array.array('b')", "1", True),  # only as JSON
        ("return 1j", "1", True),  # only for the library
        ("signal.signal(signal.SIGALRM, print)", "1", True),
        ("signal.signal(signal.SIGALRM, print)", "2", False),
    ],
)
def test_a_warm_up_call_fails_where_later_calls_would(statement: str, concurrency: str, serves: bool) -> None:
    with serve(f"import signal\n@remote\ndef work(): {statement}", warm_up={}, concurrency=concurrency) as port:
        assert bool(port) == serves


LOADED_EARLY = '["base", true]'


@pytest.mark.parametrize(
    ("statements", "answer"),
    [
        ("print(text); words = text.split(); words.sort(); return same(load())", LOADED_EARLY),
        ("same(text); return load()", LOADED_EARLY),
        ("global LAZY\n  if LAZY is None: LAZY = load.__wrapped__()\n  return LAZY", LOADED_EARLY),
        (
            "global LAZY; import copy\n  if not LAZY: a = load(); LAZY = lambda: copy.copy(a)\n  return LAZY()",
            LOADED_EARLY,
        ),
        ("with tempfile.TemporaryFile(): return load()", LOADED_EARLY),
        ("if text:\n    for _ in text: cached_tune()\n  return [CONFIG['name'], True]", LOADED_EARLY),
        ("try: pass\n  except OSError: cached_tune()\n  return [CONFIG['name'], True]", LOADED_EARLY),
        ("match text:\n    case 'a': cached_tune()\n  return [CONFIG['name'], True]", LOADED_EARLY),
        ("if text: cached_tune()\n  return [CONFIG['name'], True]", LOADED_EARLY),
        ("loaded = load(); tune(); import json; return loaded", LOADED_EARLY),
        ("import reader; return reader.proxy() if text else load()", LOADED_EARLY),
        ("CONFIG['name'] = 'tuned'; return load()", '["tuned", false]'),
        ("global CONFIG; CONFIG = {'name': 'tuned'}; return load()", '["tuned", false]'),
        ("tune(); return load()", '["tuned", false]'),
        ("with contextlib.suppress(): return load()", '["base", false]'),
        ("os.environ['NAME'] = 'tuned'; import reader", "null"),
    ],
)
def test_a_loader_never_runs_without_what_prepares_it(statements: str, answer: str) -> None:
    program = f"""
import contextlib, functools, os, tempfile
CONFIG, LAZY = {{"name": "base"}}, None
@functools.cache
def load(): return CONFIG["name"], not os.path.exists("serving")
def tune(): CONFIG.update(name="tuned")
@functools.cache
def cached_tune(): tune()
def same(value): return list(value)
@remote
def work(text=""):
  {statements}
"""
    Path("user").mkdir()
    Path("user/reader.py").write_text("import xmlrpc.client\nproxy = xmlrpc.client.ServerProxy('http://unused')")
    with serve(program) as port:
        Path("in/serving").touch()
        assert port, Path("log").read_text()
        assert ask(port, "") == (200, answer)
    assert ("left to the first call" in Path("log").read_text()) == (answer != LOADED_EARLY)


def test_a_server_from_setup_outlives_the_functions_process() -> None:
    program = """
import os
SERVER = "mkfifo asks answers; timeout --foreground 60 sh -c 'read _ <asks; echo logs; echo -n alive >answers' &"
@joule.function(**ON, setup=SERVER)
def work(crash=False):
    if crash:
        os._exit(3)
    open("asks", "w").close()
    return open("answers").read()
"""
    with serve(program, path=os.defpath, seconds="20") as port:
        assert ask(port, '{"crash": true}')[0] == 500
        assert ask(port, "") == (200, '"alive"')


def test_a_coroutine_warms_up_in_the_thread_of_its_calls() -> None:
    program = "import signal\n@remote\nasync def work(): signal.signal(signal.SIGALRM, print)"
    with serve(program, warm_up={}, concurrency="2") as port:
        assert ask(port, "") == (200, "null")


@pytest.mark.parametrize("secret", ["first line\nsecond line", '{"key": "0123456789"}', "pässword-123456"])
@pytest.mark.parametrize("call", ["Model('').work.deploy(warm_up={'key': key})", "Model(key).work.remote('')"])
def test_a_secret_is_no_argument_of_a_warm_up_or_a_constructor(secret: str, call: str) -> None:
    model = "@joule.cls(**ON, secret='KEY')\nclass Model:\n  def __init__(self, key): ...\n  def work(self, key): ..."
    done = run(f"import os\n{model}\nkey = os.environ['KEY']\n{call}", KEY=secret)
    assert re.search("an argument.*KEY", done.stderr), done.stderr


def test_a_cached_method_is_tried() -> None:
    program = """
import functools
@joule.cls(**ON)
class Model:
    @classmethod
    @functools.cache
    def load(cls): open("/missing")
    def predict(self): self.load()
work = Model().predict
"""
    with serve(program, method="predict") as port:
        assert port == 0
    assert "`self.load()` failed" in Path("log").read_text()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"warm_up": "hello"}, r"warm_up: must be a dict .* \(got 'hello'\)"),
        ({"warm_up": False}, "warm_up: must be a dict"),
        ({"warm_up": {"txet": "a"}}, "warm_up: .*'txet'"),
        ({"warm_up": {}, "schedule": "@daily"}, "warm_up: .*schedule="),
    ],
)
def test_a_wrong_warm_up_call_is_refused(options: Any, message: str) -> None:
    @joule.function(image="python")
    def work(text: str = "") -> None: ...

    with pytest.raises(TypeError, match=message):
        work.deploy(**options)


@pytest.mark.parametrize("hint", ["'Mode'", "Inner", "Text"])
def test_an_alias_in_quotes_is_checked(hint: str) -> None:
    aliases = "import typing\nMode = typing.Literal['a']\nInner = typing.Optional['Mode']\nText = 'Mode | None'"
    with serve(f"{aliases}\n@remote\ndef work(mode: {hint}): ...") as port:
        assert ask(port, '{"mode": "b"}')[0] == 400


def test_a_task_ends_if_its_process_cannot_start_again() -> None:
    program = (
        "import os, functools\n@functools.cache\ndef once(): os.mkdir('x')\n@remote\ndef work(): once(), os._exit(3)"
    )
    task = task_of(program, classes=[], method="", yields=False)
    with subprocess.Popen(
        ["/usr/bin/timeout", "60", sys.executable, "-c", SERVER], stdout=subprocess.PIPE, **task
    ) as server:
        assert server.stdout
        with contextlib.suppress(ConnectionError, http.client.HTTPException):  # the task may end before its answer
            ask(int(server.stdout.readline()), "")
    assert server.returncode == 1


def ended(state: str, cause: str = "exited") -> dict[str, Any]:
    return {"name": "run-1", "state": state, "cause": cause, "detail": cause, "attempts": [{"host": "ant"}]}


def call_once(program: str, retries: int = 0) -> Any:
    command = "import os, sys; sys.path[0] = os.getcwd(); from joule._once import main; main('cache', '..', 1)"
    Path(".joule-result").write_text('="of an earlier attempt"')
    code = subprocess.call([sys.executable, "-c", command, "[[], {}]"], **task_of(program, retries=retries), timeout=60)
    line = b"".join(path.read_bytes() for path in Path().glob(".joule-result"))
    return result_of(record_of(ended("failed" if code else "succeeded"), line), {})


def test_a_thread_does_not_keep_a_spawned_call_running() -> None:
    program = "from threading import Event, Thread\n@remote\ndef work(): return Thread(target=Event().wait).start()"
    assert call_once(program) is None


def test_a_huge_result_is_not_read() -> None:
    with open("result", "w") as file:
        file.truncate((1 << 30) + 1)
    with pytest.raises(joule.RemoteError, match="more than 1 GiB"):
        read_result(Path("result"))


def test_a_spawned_call_is_retried() -> None:
    program = "import sys\nleft = [1, 0, 0]\n@remote\nasync def work(): return 1 / left.pop(), sys.argv[1:]"
    assert call_once(program, retries=2) == [1, []]


@pytest.mark.parametrize(
    ("program", "message"),
    [
        ("import os\n@remote\ndef work(): os._exit(0)", "run-1 has no result"),
        ("import sys\ncodes = [4, 3]\n@remote\ndef work(): sys.exit(codes.pop())", "SystemExit: 3"),
        ("left = [1, 0]\n@remote\ndef work(): return left.pop() or object()", "can't be sent"),
        ("@remote\ndef other(): pass\n@remote\ndef work(): other.spawn()", "can't call another one remotely"),
        ("@remote\ndef work(): joule.lookup('other')", "can't call another one remotely"),
    ],
)
def test_a_spawned_call_says_why_it_has_no_value(program: str, message: str) -> None:
    with pytest.raises(joule.RemoteError, match=message):
        call_once(program, retries=1)


@pytest.mark.parametrize(
    ("state", "line"),
    [("failed", b"=1"), ("failed", b"![1]"), ("failed", b'!{"error": 1, "output": 1}'), ("succeeded", b"=[")],
)
def test_a_host_cannot_make_a_failure_a_value(state: str, line: bytes) -> None:
    with pytest.raises(joule.RemoteError, match="failed on ant"):
        result_of(record_of(ended(state), line), {})


class Score:
    pass


def test_the_classes_of_another_script_are_found_here() -> None:
    assert loaded_classes(["__main__:Score", "__main__:Path", "this:s"]) == {"__main__:Score": Score}
    assert "this" not in sys.modules


@pytest.mark.parametrize("call", ["map([1])", "deploy()"])
def test_only_a_single_call_resumes(call: str) -> None:
    done = run(f"@remote\ndef work(n=0): ...\nwork.with_options(resume='failed').{call}")
    assert "ValueError: resume: only .spawn()" in done.stderr
