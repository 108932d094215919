"""Calls and functions that outlast their interpreter, on the cluster that TestSpawnAndDeploy in cli/e2e starts."""

import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from waiting import eventually, paid_tasks

import joule
from joule._program import call

SMALL: Any = {"image": os.environ["IMAGE"], "cpu": 50, "memory": 200}


def test_a_spawned_call_fails_resumes_and_keeps_its_files(capsys: pytest.CaptureFixture[str]) -> None:
    @joule.function(**SMALL)
    def work(data: bytes) -> int:
        if not os.listdir("/checkpoint"):
            Path("/checkpoint/tried").touch()
            os.makedirs("/mnt/half")
            raise KeyError("first try")
        Path("/out/report").write_text("done")
        return len(data)

    first = work.with_options(name="reused").spawn(bytes(100_000))
    spawned = joule.call(first.name)
    with pytest.raises(KeyError, match="first try"):
        spawned.get()
    assert (spawned.state, spawned.exit_code) == ("failed", 1)
    spawned.retry()
    assert spawned.get() == spawned.get(timeout=0) == 100_000
    assert 'has files in /out, such as "report"' in capsys.readouterr().err
    spawned.wait(outputs="files")
    assert Path("files/report").read_text() == "done"
    spawned.cancel()
    assert joule.call(spawned.name).state == "succeeded"

    with pytest.raises(KeyError):
        work.with_options(name=spawned.name, volume="broken:/mnt").spawn(b"").get()
    assert first.get() == spawned.get() == 100_000
    with pytest.raises(joule.ConflictError, match="a later run"):
        first.retry()
    work.deploy(volume="broken:/m:ro", dry_run=True)
    assert re.search(f"(?s)without warm_up=.*its run {first.name} didn't succeed", capsys.readouterr().err)


def test_a_corrected_function_goes_on_from_a_checkpoint() -> None:
    @joule.function(**SMALL)
    def train() -> int:
        Path("/checkpoint/epoch").write_text("8")
        raise KeyError("val_los")

    @joule.function(**SMALL)
    def corrected() -> int:
        start = int(Path("/checkpoint/epoch").read_text())
        Path("/checkpoint/epoch").write_text(str(start + 2))
        return start

    failed = train.spawn()
    with pytest.raises(KeyError, match=f"hint: .*resume='{failed.name}'") as raised:
        failed.get()
    assert isinstance(raised.value, joule.RemoteError)
    assert "hint" not in raised.value.traceback
    resumed = corrected.with_options(resume=failed.name)
    first = resumed.spawn()
    assert first.get() == resumed.remote() == 8
    assert corrected.with_options(resume=first.name).spawn().get() == 10
    with pytest.raises(KeyError, match="val_los"):
        failed.get()

    before = len(joule.runs())
    with pytest.raises(joule.NotFoundError, match="resume: no run has the name"):
        corrected.with_options(resume="missing").spawn()
    with pytest.raises(TypeError, match="resume: must be a call's name"):
        corrected.with_options(resume=failed).spawn()  # type: ignore[arg-type]
    assert len(joule.runs()) == before


def test_a_time_limit_raises_its_code() -> None:
    @joule.function(**SMALL, time_limit="1s")
    def work() -> None:
        time.sleep(600)

    spawned = work.spawn()
    sleep = ["python3", "-c", "import time; time.sleep(600)"]
    for reach_limit in (
        lambda: joule.run(command=sleep, time_limit="1s", **SMALL),
        work.with_options(volume="late:/late").remote,
        spawned.get,
    ):
        with pytest.raises(joule.JouleError, match="time limit of 1s") as raised:
            reach_limit()
        assert raised.value.code == "time_limit"
        assert raised.value.run
        assert raised.value.run.wait().cause == "time_limit"


def test_a_spawned_call_has_a_budget_and_is_cancelled() -> None:
    @joule.function(**SMALL)
    def work() -> None:
        time.sleep(600)

    spawned = work.with_options(budget="0.75").spawn()
    with pytest.raises(TimeoutError):
        spawned.get(timeout=0)
    eventually(lambda: any(lease["job"] == spawned.name for lease in call(["lease", "list"])["leases"]))
    assert "750000000" in str(call(["budget"], "acme", spawned.name))
    spawned.cancel()
    with pytest.raises(joule.JouleError, match="resume=") as raised:
        spawned.get()
    assert raised.value.code == "stopped"


def test_remote_writes_a_volume(capsys: pytest.CaptureFixture[str]) -> None:
    @dataclass
    class Notes:
        text: str

    @joule.function(**SMALL, volume="notes:/notes")
    def note(text: str, mib: int = 0) -> Notes:
        for stream in (sys.stdout, sys.stderr):
            print("\x1b]0;title", len(b"x" * (mib << 20)), file=stream)
        with open("/notes/all", "a") as file:
            file.write(text)
        return Notes(Path("/notes/all").read_text())

    assert [note.remote("a"), note.remote("b")] == [Notes("a"), Notes("ab")]
    assert [text.count("?]0;title 0\n") for text in capsys.readouterr()] == [2, 2]
    with pytest.raises(MemoryError):
        note.remote("c", mib=400)


DEPLOY = """
import joule, os
@joule.cls(**{small}, env={env})
class Model:
    def __init__(self):
        self.word = os.environ["WORD"]
    def repeat(self, times: int):
        print("repeating")
        yield from [self.word[0] + self.word[1:]] * times
Model().repeat.deploy(max=1, require_key=None, warm_up={{"times": 1}})
"""


def deploy(**env: str) -> subprocess.CompletedProcess[str]:
    Path("deploy.py").write_text(DEPLOY.format(small=SMALL, env=env))
    return subprocess.run([sys.executable, "deploy.py"], capture_output=True, text=True)


def test_a_version_whose_model_fails_never_serves(capsys: pytest.CaptureFixture[str]) -> None:
    first = deploy(WORD="good")
    assert first.returncode == 0, first.stderr
    assert "JOULE_FUNCTION_PATH" not in first.stderr
    assert "keeps its settings" in deploy(WORD="good").stderr
    assert "require-key" in first.stderr
    assert "repeat takes calls at http" in first.stderr
    assert call(["deploy", "--name=repeat", "--volume=", "--cache=", "--dry-run"])["changes"] == []
    abandoned, needed = "joule-lookup-1-a", "joule-lookup-9999999999-a"
    for name in (abandoned, needed):
        call(["key", "create"], name)
    repeat = joule.lookup("repeat")
    bad = deploy()
    assert "KeyError: 'WORD'" in bad.stderr
    assert "the previous version keeps running" in bad.stderr
    assert re.search("(?s)IndexError.*the previous version keeps running", deploy(WORD="").stderr)  # in the warm-up
    assert list(repeat.remote(2)) == ["good", "good"]
    assert capsys.readouterr().out == "repeating\n"
    joule.stop("repeat")
    eventually(lambda: paid_tasks() == 0)
    with pytest.raises(joule.NotFoundError, match="repeat is stopped"):
        list(repeat.remote(1))
    repeat._tasks.close()
    assert [key["name"] for key in call(["key", "list"])["api_keys"]] == [needed]


def test_a_schedule() -> None:
    @joule.function(**SMALL, max=3)
    def tick() -> object:
        print("tock")
        return object()

    assert tick.deploy(schedule="*/5 * * * * * *", time_limit="1m").state == "scheduled"
    try:
        with pytest.raises(joule.InvalidError, match="takes no calls"):
            joule.lookup("tick")
        eventually(lambda: any(lease["job"].startswith("tick") for lease in call(["lease", "list"])["leases"]))
        eventually(lambda: re.search("(?s)tock.*exit code 0", "\n".join(line.text for line in joule.logs("tick"))))
    finally:
        joule.stop("tick")
