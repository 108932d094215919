"""Each test writes a user's files, bundles a function, and has a worker in another process call it."""

import json
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

PREFIX = "import functools, joule\nsend = joule.function(image='python')\n"

BUNDLE = """
def bundle(function, project=None):
    from pathlib import Path
    files = joule.function(image="python", project=project)(function._local)._pool.bundle({}, {})
    if not Path(files.fingerprint()).exists():
        files.write(Path(files.fingerprint()))
    print(files.fingerprint())
"""

CALL = """
import json, os, socket
from joule._worker import Worker
os.environ["JOULE_FUNCTION_CONCURRENCY"] = "1"
worker = Worker(json.load(open("joule/function.json")), None, False)
for _ in range(2):
    ours, theirs = socket.socketpair()
    ours.sendall(bytes([0, 0, 0, 9]) + b"[[3], {}]")
    worker._answer(theirs)
    line = ours.makefile().readline()
print(line[1:] if line[0] == "=" else json.loads(line[1:])["error"])
"""


def bundle(script: str, files: dict[str, str] | None = None) -> Path:
    for name, text in {"main.py": PREFIX + BUNDLE + textwrap.dedent(script), **(files or {})}.items():
        Path("user", name).parent.mkdir(parents=True, exist_ok=True)
        Path("user", name).write_text(text)
    done = subprocess.run([sys.executable, "-B", "user/main.py"], capture_output=True, text=True)
    if done.returncode != 0:
        raise RuntimeError(done.stderr)
    return Path(done.stdout.strip())


def call(directory: Path) -> str:
    return subprocess.check_output([sys.executable, "-B", "-S", "-c", CALL], cwd=directory, text=True).strip()


def sent(directory: Path) -> set[str]:
    names = {path.relative_to(directory).as_posix() for path in directory.rglob("*") if path.is_file()}
    return {name for name in names if not name.startswith("joule")}


def state_of(directory: Path) -> list[Path]:
    files = list(directory.glob("joule/state/*"))
    assert files
    return files


def test_a_script_sends_only_what_the_function_uses() -> None:
    script = """
        import os.path, xml.dom.minidom
        from pathlib import Path
        from dataclasses import dataclass
        from random import randint
        import helper, private
        FACTOR, PASSWORD, IMAGE = {"by": (2,)}, "hunter2", Path("python")
        loads = []

        @dataclass
        class Point:
            x: int

        @functools.cache
        def model():
            loads.append(1)
            return Point(FACTOR["by"][0])

        @joule.function(
            image=str(IMAGE),
        )
        def work(n: Path) -> list:
            import lazy
            tag = xml.dom.minidom.parseString("<a/>").firstChild.tagName
            names = [Path("a/b").name, os.path.basename("c/d"), tag]
            return [n * model().x, len(loads), helper.two(), lazy.ONE, randint(4, 4), *names]

        bundle(work)
    """
    files = {"helper.py": "from pkg.two import two", "pkg/two.py": "def two(): return 2", "pkg/data.csv": ""}
    directory = bundle(script, {**files, "lazy.py": "ONE = 1", "private.py": ""})
    assert json.loads(call(directory)) == [6, 1, 2, 1, 4, "b", "d", "a"]
    assert sent(directory) == {"helper.py", "pkg/two.py", "lazy.py"}
    assert all(b"hunter2" not in path.read_bytes() for path in [directory / "joule_function.py", *state_of(directory)])


def test_a_module_is_sent_as_it_is() -> None:
    module = PREFIX + "import re\nDIGIT = re.compile('3')\n@send\ndef work(n): return bool(DIGIT.match(str(n)))"
    directory = bundle("from app.tasks import work\nbundle(work)", {"app/__init__.py": "", "app/tasks.py": module})
    assert call(directory) == "true"


def test_a_nested_async_function_keeps_its_constants_and_its_strings() -> None:
    script = '''
        def make(offset):
            @joule.function(image="python")
            async def work(n):
                return [n + offset, """a
                b"""]
            return work
        bundle(make(4))
    '''
    assert json.loads(call(bundle(script))) == [7, "a\n        b"]


def test_annotations_of_fields_defaults_and_loggers() -> None:
    script = """
        import dataclasses, logging
        from typing import ClassVar, Optional
        log = logging.getLogger("train")

        @dataclasses.dataclass
        class Config:
            N: ClassVar[int] = 3
            p: Optional[int] = None

        def make(k):
            @send
            def work(n, scale=k):
                return [dataclasses.asdict(Config(n * scale)), log.name]
            return work
        bundle(make(2))
    """
    assert json.loads(call(bundle(script))) == [{"p": 6}, "train"]


def test_cells_of_a_notebook() -> None:
    script = """
        import linecache
        del __file__
        cells = ["class Net:\\n  def go(self): return %d\\n" % n for n in (1, 2)]
        cells.append("@send\\ndef work(n): return Net().go()")
        for n in (0, 1, 0, 2):  # as IPython does it
            linecache.cache[f"cell{n}"] = (1, None, cells[n].splitlines(keepends=True), f"cell{n}")
            exec(compile(cells[n], f"cell{n}", "exec"))
        bundle(work)
    """
    assert call(bundle(script)) == "1"


def test_a_decorator_with_shared_settings() -> None:
    assert call(bundle("@send\ndef work(n): return n\nbundle(work)")) == "3"


def test_a_project_leaves_out_hidden_files_and_environments() -> None:
    script = "import pathlib\n@send\ndef work(n): return open('a/b.txt').read()\nbundle(work, pathlib.Path('user'))"
    directory = bundle(script, {"a/b.txt": "b", ".env": "", ".git/x": "", "env/pyvenv.cfg": "", "a/__pycache__/x": ""})
    assert call(directory) == '"b"'
    assert sent(directory) == {"main.py", "a/b.txt"}


def test_a_projects_jouleignore_reaches_the_upload_and_spares_the_function() -> None:
    script = "import pathlib\n@send\ndef work(n): pass\nbundle(work, pathlib.Path('user'))"
    directory = bundle(script, {".jouleignore": "\ufeff*.py"})
    rules = Path(directory, ".jouleignore").read_text().split()
    assert rules == ["*.py", "!/joule", "!/joule/**", "!/joule_function.py"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16-le", "utf-16-be"])
def test_ignored_files_are_neither_hashed_nor_copied(encoding: str) -> None:
    script = "import pathlib\n@send\ndef work(n): pass\nbundle(work, pathlib.Path('user'))"
    mark = "\ufeff" if "16" in encoding else ""
    Path("user").mkdir()
    Path("user/.jouleignore").write_bytes(f"{mark}data/\r\n*.csv\r\n".encode(encoding))
    odd = ["caf\udce9", "x\ny", "a\\b"] if sys.platform == "linux" else []
    first = bundle(script, dict.fromkeys(["data/x", "a.csv", *odd], "1"))
    assert sent(first) == {".jouleignore", "main.py", *odd}
    assert bundle(script, {"data/x": "changed"}) == first


def test_a_missing_project_is_an_os_error() -> None:
    with pytest.raises(RuntimeError, match="FileNotFoundError"):
        bundle("import pathlib\n@send\ndef work(n): pass\nbundle(work, pathlib.Path('none'))")


def test_only_a_change_of_the_function_changes_its_fingerprint() -> None:
    script = "@send\ndef work(n): return {}\n{}\nbundle(work)"
    first = bundle(script.format(1, ""))
    assert bundle(script.format(1, "other = 1")) == first
    assert bundle(script.format(2, "")) != first


@pytest.mark.parametrize(
    ("script", "message"),
    [
        (
            "import threading\nm = []\nm += [threading.Event()]\n@send\ndef work(n): return m",
            "work uses m, a list that",
        ),
        ("m = [open(__file__)]\ndef h(): return m\n@send\ndef work(n): return h()", "h uses m, a list that can't"),
        ("exec('def h(): pass')\n@send\ndef work(n): return h()", "work uses h, .*source"),
    ],
)
def test_what_a_function_captured_is_named(script: str, message: str) -> None:
    with pytest.raises(RuntimeError, match=f"InvalidError: {message}"):
        bundle(script + "\nbundle(work)")


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("return 1 / 0", "return 1 / 0"),
        ("raise SystemExit(3)", "SystemExit: 3"),
        ("return object()", "a value of type object can't be sent"),
        ("import numpy", "No module named 'numpy'"),
    ],
)
def test_a_failure_becomes_a_traceback(body: str, message: str) -> None:
    answer = call(bundle(f"@send\ndef work(n):\n    {body}\nbundle(work)"))
    assert answer.startswith("Traceback")
    assert message in answer


def test_a_set_has_the_same_fingerprint_in_each_process(monkeypatch: pytest.MonkeyPatch) -> None:
    fingerprints = set()
    for seed in "12":
        monkeypatch.setenv("PYTHONHASHSEED", seed)
        fingerprints.add(bundle("S = set('abcdefgh')\n@send\ndef work(n): return S\nbundle(work)"))
    assert len(fingerprints) == 1


def test_a_package_keeps_its_private_and_unnamed_files() -> None:
    files = dict.fromkeys(["app/words.txt", "app/credentials.json", "app/data/other.csv"], "")
    files["app/__init__.py"] = "FILES = 'words.txt', 'credentials.json', {'data': 1}"
    assert sent(bundle("import app\n@send\ndef work(n): app\nbundle(work)", files)) == {
        "app/__init__.py",
        "app/words.txt",
    }


@pytest.mark.parametrize(("body", "want"), [("n", set()), ("__import__(n)", {"steps.py"})])
def test_only_a_computed_import_brings_the_modules_that_texts_name(body: str, want: set[str]) -> None:
    script = f"NAMES = 'steps.run', 'user/login.json', 'other'\n@send\ndef work(n): {body}\nbundle(work)"
    assert sent(bundle(script, dict.fromkeys(["steps.py", "login.py", "other.py"], "run = json = 1"))) == want


@pytest.mark.parametrize("name", ["login.json", "login.csv", "login.tar.gz", "data.csv"])
def test_the_name_of_a_file_brings_no_module(name: str) -> None:
    script = f"NAME = {name!r}\n@send\ndef work(n): __import__(n)\nbundle(work)"
    assert not sent(bundle(script, {"login.py": "import csv, json", "data/__init__.py": "import csv"}))
