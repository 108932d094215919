"""Tests on a real cluster, which TestPython in cli/e2e starts. $IMAGE has Python, and an index with one wheel."""

import os
import pickle
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from differential import compare
from waiting import eventually, paid_tasks

import joule

IMAGE = os.environ["IMAGE"]
SMALL: Any = {"cpu": 50, "memory": 200}


def test_remote() -> None:
    @joule.function(image=IMAGE, pip=["tinymodel"], max=1, **SMALL)
    def work(what: str, *, times: int = 1) -> Any:
        import tinymodel  # type: ignore[import-not-found]

        if what == "fail":
            raise ValueError("no such word")
        if what == "pickle":
            return pickle.dumps(print)
        return [what * times, tinymodel.LOADED_AT, list(sys.version_info[:2])]

    text, loaded_at, version = work.remote("a", times=2)
    assert text == "aa"
    assert version != list(sys.version_info[:2])
    with pytest.raises(joule.RemoteError, match=r'(?s)in work.*raise ValueError\("no such word"\)'):
        work.remote("fail")
    assert pickle.loads(work.remote("pickle")) is print
    with ThreadPoolExecutor(3) as threads:
        time.sleep(8)  # longer than a map's worker stays
        assert [answer[:2] for answer in threads.map(work.remote, "bcd")] == [[c, loaded_at] for c in "bcd"]
    work.close()
    assert paid_tasks() == 0


def test_a_failed_installation_says_why() -> None:
    @joule.function(image=IMAGE, pip=["nosuch"], max=1, retries=0, **SMALL)
    def work(n: int) -> int:
        return n

    with pytest.raises(joule.RemoteError, match="No matching distribution found for nosuch"):
        work.map([1])


def test_a_worker_that_answers_with_a_pickle() -> None:
    program = "import pickle, sys; sys.stdout.buffer.write(pickle.dumps(1 // int(input())))"
    good, bad = joule.map(IMAGE, [1, 0], ["python3", "-c", program], return_exceptions=True, retries=0, max=1, **SMALL)
    assert good == pickle.dumps(1, 4)
    assert "ZeroDivisionError" in bad.traceback


def test_a_map_starts_afresh_if_its_files_have_changed() -> None:
    Path("code").mkdir()
    options = {"inputs": "code", "retries": 0, "max": 1, **SMALL}
    Path("code/main.py").write_text("print(1 // int(input()))")
    with pytest.raises(joule.RemoteError):
        list(joule.map(IMAGE, [1, 0], "python3 /in/main.py", **options))
    Path("code/main.py").write_text("print(input() + '!')")
    assert list(zip("ab", joule.map(IMAGE, [1, 0], "python3 /in/main.py", **options), strict=False)) == [
        ("a", "1!"),
        ("b", "0!"),
    ]
    (kept,) = Path().glob(".cache/joule/python/map-*/output*")
    assert '"output":"1"' in kept.read_text()


def test_a_map_resumes_without_its_registry(monkeypatch: pytest.MonkeyPatch) -> None:
    def first_result() -> object:
        command = ["python3", "-c", "import os; print(1 // int(input()), os.urandom(8).hex())"]
        result, _ = joule.map(
            IMAGE, [1, 0], command, return_exceptions=True, retry_failed=False, retries=0, max=1, **SMALL
        )
        return result

    paid = first_result()
    monkeypatch.setenv("DOCKER_CONFIG", os.getcwd())
    Path("config.json").write_text('{"credsStore": "missing"}')
    assert first_result() == paid


@pytest.mark.parametrize(
    "name",
    [
        "prints",
        "a device",
        "own exceptions",
        "an endless generator",
        "a class in a module",
        "objects with state",
        "lambdas and closures",
        "registrations happen once",
    ],
)
def test_a_program_behaves_as_at_home(name: str) -> None:
    compare(name, on_cluster=True)


def test_limits_end_only_their_call_and_a_new_snapshot_arrives(capsys: pytest.CaptureFixture[str]) -> None:
    @joule.function(image=IMAGE, volume="weights:/w:ro", time_limit="10s", **SMALL)
    def work(mib: int = 0, seconds: int = 0) -> list[str]:
        print("allocated", len(b"x" * (mib << 20)))
        time.sleep(seconds)
        return [Path("/w/version").read_text(), os.environ["NOMAD_ALLOC_ID"], os.environ["NOMAD_JOB_NAME"]]

    def store(version: str) -> None:
        Path("weights").mkdir(exist_ok=True)
        Path("weights/version").write_text(version)
        joule.volumes.put("weights", "weights")

    store("old")
    first = work.remote()
    assert capsys.readouterr().out == "allocated 0\n"
    eventually(lambda: "allocated 0" in [line.text for line in joule.logs(first[2])])
    with pytest.raises(MemoryError, match="out of memory: the worker has 200 MiB"):
        work.remote(mib=400)
    with pytest.raises(joule.RemoteError, match="time limit of 10s"):
        work.remote(seconds=600)
    assert work.remote() == first
    store("new")
    assert work.remote()[0] == "new"
    work.close()
    assert paid_tasks() == 0


def test_workers_start_together_and_show_their_start() -> None:
    script = f"""
import joule, time
@joule.cls(image={IMAGE!r}, max=5, **{SMALL})
class Model:
    def __init__(self):
        print("loading")
        time.sleep(600)
    def work(self, n): pass
Model().work.map(range(3))
"""
    with open("said", "w") as said, subprocess.Popen([sys.executable, written(script)], stderr=said) as process:
        try:
            eventually(lambda: Path("said").read_text().count("loading") == 3)
        finally:
            process.kill()
            print(Path("said").read_text())  # pytest shows it after a failure
    eventually(lambda: paid_tasks() == 0)


def test_attached_run() -> None:
    program = "import sys; print(input(), sys.argv[1]); sys.exit(3)"
    run = joule.run(IMAGE, ["python3", "-c", program, "--name=${x}"], stdin="é", capture=True, **SMALL)
    assert (run.stdout, run.exit_code) == ("é --name=${x}\n".encode(), 3)
    assert run.wait().cost > 0


def test_sweep() -> None:
    Path("project").mkdir()
    Path("project/train.py").write_text(
        "import os, sys\nprint(sys.argv[1])\nsys.exit(os.environ['BAD'] == sys.argv[1])"
    )
    joule.secrets.set("BAD", "1")
    for seed in range(3):
        command = ["python3", "/in/train.py", str(seed)]
        joule.run(IMAGE, command, inputs="project", secret="BAD", label="sweep", detach=True, **SMALL)
    assert [run.exit_code for run in joule.wait("sweep")] == [0, 1, 0]
    joule.secrets.set("BAD", "none")
    (again,) = joule.retry("sweep")
    assert again.wait().state == "succeeded"
    eventually(lambda: [line.text for line in again.logs() if line.stream == "stdout"] == ["1", "1"])
    assert [run.state for run in joule.runs("sweep")] == ["succeeded"] * 3
    joule.secrets.remove("BAD")
    assert joule.secrets.list() == []
    with pytest.raises(joule.NotFoundError):
        joule.wait("nosuch")


def test_volumes_and_an_app() -> None:
    Path("data").mkdir()
    Path("data/a").write_text("first")
    first = joule.volumes.put("data", "data")
    Path("data/a").write_text("second")
    joule.volumes.put("data", "data")
    joule.volumes.rollback("data", first["id"])
    joule.volumes.get("data", "copy")
    assert Path("copy/a").read_text() == "first"
    assert len(joule.volumes.list("data")[0]["snapshots"]) == 3
    joule.volumes.remove("data")

    app = joule.deploy(IMAGE, name="files", command=["python3", "-m", "http.server", "8080"], min=1, max=1, **SMALL)
    assert (app.state, app.url.split(".")[0]) == ("answers", "http://files")
    joule.stop("files")
    eventually(lambda: paid_tasks() == 0)


RUN = f"""
import joule, os, threading, time
def fork():  # as a data loader would, which outlives its parent
    time.sleep(1)
    if os.fork() == 0:
        os.read(0, 1)
        os._exit(0)
threading.Thread(target=fork).start()
joule.run({IMAGE!r}, ["python3", "-c", "import time; time.sleep(600)"], **{SMALL})
"""

MAP = f"""
import joule, signal, time
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it for commands in the background
@joule.function(image={IMAGE!r}, max=1, **{SMALL})
def work(n):
    time.sleep(0.05)
    return n
assert list(work.map(range(100))) == list(range(100))
"""


def written(script: str) -> str:
    Path("script.py").write_text(script)
    return "script.py"


def start(script: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, written(script)], stdin=subprocess.PIPE)


def test_a_killed_interpreter_leaves_no_run() -> None:
    with start(RUN) as script:
        eventually(paid_tasks)
        script.kill()
        eventually(lambda: paid_tasks() == 0)


def test_an_interrupted_map_stops_and_resumes() -> None:
    with start(MAP) as script:
        eventually(lambda: any(path.stat().st_size for path in Path().glob(".cache/joule/python/map-*/output")))
        script.send_signal(signal.SIGINT)
    assert paid_tasks() == 0
    again = subprocess.run([sys.executable, "script.py"], capture_output=True, text=True)
    assert again.returncode == 0, again.stderr
    assert "resuming after" in again.stderr
    assert not list(Path().glob(".cache/joule/python/map-*"))
