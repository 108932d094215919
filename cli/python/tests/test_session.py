"""When sessions end. A script takes the place of the joule program."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import joule
from joule._pool import request_of
from joule._session import Session


def use_program(monkeypatch: pytest.MonkeyPatch, script: str, **facts: object) -> None:
    program = Path("program").absolute()
    first = json.dumps({"event": "function", "port": 1, "facts": json.dumps(facts)})
    program.write_text(f"""#!/bin/sh\necho '{first}'\n{script}\necho '{{"event": "end"}}'""")
    program.chmod(0o755)
    monkeypatch.setenv("JOULE_PROGRAM", str(program))


@pytest.mark.parametrize("fields", ['"workers": 0, "done": 1', '"is_outdated": true'])
def test_a_sleeping_or_outdated_session_ends(monkeypatch: pytest.MonkeyPatch, fields: str) -> None:
    use_program(monkeypatch, f"""echo '{{"event": "any", {fields}}}'; timeout 20 cat && touch ended""")
    Session([], {})._reader.join()
    assert Path("ended").exists()


def test_all_sessions_stop_together_when_python_exits(monkeypatch: pytest.MonkeyPatch) -> None:
    meet = "timeout 20 sh -c 'until [ $(wc -l <stopping) = 2 ]; do sleep 0.1; done'"
    use_program(monkeypatch, f"cat; echo >>stopping; {meet} && echo met >>together")
    script = """
import weakref
from joule._session import Session
sessions = []
weakref.finalize(Session, lambda: [session.close() for session in sessions])  # as a pool does
sessions += [Session([], {}), Session([], {})]
[session.facts() for session in sessions]
"""
    subprocess.run([sys.executable, "-c", script], check=True)
    assert Path("together").read_text().split() == ["met", "met"]


@pytest.mark.parametrize("variable", ["JOULE_TOKEN", "NOMAD_NAMESPACE"])
def test_a_lookup_follows_the_login(monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    use_program(monkeypatch, f"echo ${variable} >>logins; cat", classes=[], yields=False)
    functions = []
    for token in ("first", "first", "second"):
        monkeypatch.setenv(variable, token)
        functions.append(joule.lookup("predict"))
    for function in functions:
        function._tasks.close()
    assert sorted(Path("logins").read_text().split()) == ["first", "second"]


def test_a_lookup_finds_a_class_that_is_imported_later(monkeypatch: pytest.MonkeyPatch) -> None:
    use_program(monkeypatch, "cat", classes=["late_labels:LateLabel"], yields=False)
    Path("late_labels.py").write_text("class LateLabel: ...")
    monkeypatch.syspath_prepend(Path.cwd())
    tasks = joule.lookup("predict")._tasks
    assert tasks.reserve(request_of([], {}))[1] == {}
    label = __import__("late_labels").LateLabel
    assert tasks.reserve(request_of([], {}))[1] == {"late_labels:LateLabel": label}
    tasks.close()
    del sys.modules["late_labels"]
