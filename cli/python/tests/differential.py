"""Runs the programs in programs/*.txt at home and with workers.

"=== NAME" begins a program's main.py, and "--- FILE" another file. The file "run" replaces the usual shell command.
Each module can use `joule`, the options `ON` and the decorator `@remote`. "# %%" separates a notebook's cells.
"""

import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

HERE = Path(__file__).parent


def is_for_this_python(name: str) -> bool:
    return all(sys.version_info.minor >= int(minor) for minor in re.findall(r", from 3\.(\d+) on", name))


def read_programs(pattern: str) -> dict[str, str]:
    text = "".join(path.read_text() for path in sorted(HERE.glob(pattern)))
    programs = re.findall(r"(?ms)^=== ([^\n]+)\n(.*?)(?=^=== |\Z)", text)
    return {name: program for name, program in programs if is_for_this_python(name)}


PROGRAMS = read_programs("programs/*.txt")
ORDINARY = read_programs("programs/ordinary/*.txt")
"""A language model wrote these in the style of Ray's, Dask's and Modal's users, without reading the library."""


def run(program: str, directory: str = "user", **env: str) -> subprocess.CompletedProcess[str]:
    options = {"image": os.environ.get("IMAGE", "python"), "cpu": 50, "memory": 200, "max": 1}
    prefix = f"import joule\nON = {options}\nremote = joule.function(**ON)\n"
    command = f"python '{HERE}/notebook.py'" if "# %%" in program else "python main.py"
    files = f"--- run\n{command}\n--- main.py\n{textwrap.dedent(program)}"
    for name, text in re.findall(r"(?ms)^--- ([^\n]+)\n(.*?)(?=^--- |\Z)", files):
        Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
        Path(directory, name).write_text(prefix + text if re.search(r"@remote|\*\*ON", text) else text)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    env = {**os.environ, "PATH": path, "IPYTHONDIR": str(Path.cwd()), "JUPYTER_RUNTIME_DIR": str(Path.cwd()), **env}
    return subprocess.run(["sh", "run"], cwd=directory, env=env, capture_output=True, text=True, timeout=120)


def library(name: str) -> str:
    """Return a directory in which a stand-in has the library's name."""
    Path(name).mkdir(exist_ok=True)
    shutil.copy(HERE / f"{name}.py", f"{name}/joule.py")
    return os.path.abspath(name)


def outcome(program: str, **env: str) -> str:
    """Run a program at home and elsewhere, and say how the second run differs."""
    home = run(program, "home", PYTHONPATH=library("at_home"), PYTHONUNBUFFERED="1")
    assert home.returncode == 0, home.stderr
    away = run(program, "laptop", **env)
    print(away.stdout, away.stderr)
    if away.returncode != 0:
        return "fails"
    if away.stdout == home.stdout:
        return "right"
    return "differs after a warning" if "joule: warning" in away.stderr else "differs"


def compare(name: str, on_cluster: bool = False) -> None:
    """The home has the variables that the workers get, and the laptop has others."""
    workers = {"CARDS": "2", "API_KEY": "the stored secret", "HOME": os.environ["XDG_CACHE_HOME"]}
    home = run(PROGRAMS[name], "home", PYTHONPATH=library("at_home"), PYTHONUNBUFFERED="1", **workers)
    assert home.returncode == 0, home.stderr
    assert home.stdout
    away = run(PROGRAMS[name], "laptop", API_KEY="the key of the laptop")
    assert away.returncode == 0, away.stderr
    assert away.stdout == home.stdout
    if on_cluster:  # the program tells of prices and hosts
        assert set(home.stderr.splitlines()) <= set(away.stderr.splitlines())
    else:
        assert re.sub(r"joule: warning: .*\n", "", away.stderr) == home.stderr
    assert ("joule: warning" in away.stderr) == name.endswith("with a warning")
    sent = [*Path().glob(".cache/sent-*/*.py"), *Path().glob(".cache/sent-*/joule/state/*")]
    assert not any(b"key of the laptop" in path.read_bytes() for path in sent)
