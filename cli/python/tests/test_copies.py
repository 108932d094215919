"""Where a worker's copy can't do what the original does, a warning names the original."""

import re

import pytest
from differential import run

pytestmark = pytest.mark.usefixtures("one_host")


def warnings_of(program: str, **env: str) -> str:
    done = run(program, **env)
    assert done.returncode == 0, done.stderr
    return "\n".join(re.findall("joule: warning: (.*)", done.stderr))


def check(warnings: str, want: str) -> None:
    assert re.search(want, warnings) if want else not warnings, warnings


@pytest.mark.parametrize(
    ("script", "want"),
    [
        ("X = np.zeros(4)\nY = X[:2]\nwork.remote()", "X and Y share memory"),
        ("X = np.arange(6).reshape(2, 3)\nY = {'column': X.T[1]}\nwork.remote()", "X and Y share memory"),
        ("all = np.zeros(9)\nX, Y = [all[:5], all[4:]], 1\nwork.remote()", "parts of X share memory"),
        ("X = bytearray(8)\nY = np.frombuffer(X)\nwork.remote()", "X and Y share memory"),
        ("import own as X\nY = X.GRID[0]\nwork.remote()", "Y and own.GRID share memory"),
        ("X, Y = np.zeros(4), 1\nwork.remote(X[1:])", "X and an argument share memory"),
        ("X = Y = 1\nall = np.zeros(4)\nwork.remote(all, all[1:])", "parts of an argument share memory"),
        ("all = np.zeros((4, 2))\nX, Y = all[:, 0], all[:, 1]\nwork.remote()", ""),
        ("X = Y = np.zeros(4)\nwork.remote(X.copy())", ""),
        ("import pandas\nX = pandas.DataFrame({'a': [1, 2]})\nY = X['a']\nwork.remote(Y + 1)", ""),
    ],
)
def test_arrays_that_share_memory(script: str, want: str) -> None:
    own = "--- own.py\nimport numpy\nGRID = numpy.zeros((2, 2))"
    check(warnings_of(f"import numpy as np\n@remote\ndef work(*_): X, Y\n{script}\n{own}"), want)


@pytest.mark.parametrize(
    ("script", "want"),
    [
        ("X = []\nwork.remote(X)", "an argument is also in X"),
        ("class Node: pass\nX = {'root': Node()}\nlist(work.map([Node(), X['root']]))", "an argument is also in X"),
        ("import own as X\nwork.remote([X.SEEN, lambda: 1])", "an argument is also in own.SEEN"),
        ("X = []\nfor given in [], X: work.remote(given)", "an argument is also in X"),
        ("X = [[]]\nModel(X[0]).work.remote()", "an argument is also in X"),
        ("import os\nX = [os.cpu_count()]\nlist(work.map([X]))", "an argument is also in X"),
        ("import pathlib\nX = [pathlib.Path(), 'a', frozenset()]\nwork.remote([*X, lambda: 1])", ""),
        ("X, Y = [[1]], [[2]]\nlist(work.map(Y))\nlist(work.map([n] for n in range(99)))", ""),
    ],
)
def test_an_argument_that_is_also_a_global(script: str, want: str) -> None:
    model = "@joule.cls(**ON)\nclass Model:\n  def __init__(self, _): pass\n  def work(self): X"
    check(warnings_of(f"@remote\ndef work(_): X\n{model}\n{script}\n--- own.py\nSEEN = set()"), want)


EDITED = """
import importlib, pathlib, lib
def edit(old, new, name="lib.py"):
    pathlib.Path(name).write_text(pathlib.Path(name).read_text().replace(old, new))
@remote
def work():
    return [lib.rate(), lib.Model().size(), "script"]
%s
work.remote()
--- lib.py
import math as backend
def rate():
    return backend.sqrt(4).real
class Model:
    def size(self):
        return 10
"""


@pytest.mark.parametrize(
    ("script", "writes_bytecode", "want"),
    [
        ("edit('(4)', '(9)')", False, "lib.py has changed"),
        ("work.remote()\nedit('10', '20')", False, "lib.py has changed"),
        ("edit('math', 'cmath')", True, "lib.py has changed"),
        ("edit('script', 'edited', 'main.py')", True, "main.py has changed"),
        ("for n in 10, 11:\n  edit(str(n), str(n + 1))\n  work.remote()", False, "(?s)lib.py has.*lib.py has"),
        ("edit('10', '200')\nimportlib.reload(lib)", True, ""),
    ],
)
def test_a_file_that_was_edited_after_its_import(script: str, writes_bytecode: bool, want: str) -> None:
    check(warnings_of(EDITED % script, PYTHONDONTWRITEBYTECODE="" if writes_bytecode else "1"), want)


INSTANCE = """
import threading
@joule.cls(**ON)
class Index:
    def __init__(self, words, limit=1):
        self.words, self.more = words, []
    def add(self, word):
        self.more.append(word)
    def lock(self):
        self.held = threading.Lock()
    def size(self, _=0):
        return len(self.words + self.more)
words = ["a"]
index = Index(words, limit=2)
"""


@pytest.mark.parametrize(
    ("script", "want"),
    [
        ("words.append('b')\nindex.size.remote()", "changes to Index's argument words"),
        ("size = index.size\nfor n in 1, 2:\n  size.remote()\n  words.append(n)", "changes to Index's argument words"),
        ("index.add('b')\nindex.size.remote()", "changes to an instance of Index"),
        ("index.more.append('b')\nlist(index.size.map([1]))", "changes to an instance of Index"),
        ("index.lock()\nindex.size.with_options(max=1).remote()", "changes to an instance of Index"),
        ("index.size()\nindex.size.remote()\nindex.add.remote('b')\nindex.size.remote()", ""),
        ("Index(['a' * 2**21]).size.remote()", ""),
        ("large = Index([bytearray(2**21)])\nlarge.size()\nlarge.size.remote()", ""),
        (
            "class Locked(Index):\n  held = None\n  def __init__(self): self.lock()\n  def size(self): pass\n"
            "index = joule.cls(**ON)(Locked)()\nindex.size()\nindex.size.remote()",
            "",
        ),
        (
            "words += ['a' * 2**21]\nlarge = Index(words)\nlarge.size.remote()\nwords.pop()\nlarge.size.remote()",
            "words",
        ),
        (
            "large = Index(['a' * 2**21])\ndef main():\n  large.size()\n  large.size.remote()\n"
            "  large.add('b')\n  large.size.remote()\nmain()",
            "changes to an instance of Index",
        ),
    ],
)
def test_an_instance_that_has_changed_here(script: str, want: str) -> None:
    check(warnings_of(INSTANCE + script), want)
