"""Collects the files that a function's workers get at /in."""

import ast
import base64
import codecs
import functools
import hashlib
import importlib.util
import inspect
import json
import logging
import os
import re
import shutil
import struct
import sys
import types
from collections.abc import Iterator, Mapping
from importlib.machinery import SourceFileLoader
from pathlib import Path
from typing import Any

from . import _logging
from ._aliases import Aliases
from ._classes import codes_within, is_definition, is_installed, key_of, own_modules, result_classes, unwrap
from ._install import local_requirements
from ._leaks import Variables, readable
from ._module import Module
from ._origins import progress_of, scope_of
from ._output import warn
from ._pickles import UNNAMED
from ._program import call
from ._protocol import GENERATED_MODULE, SETTINGS_FILE
from ._settings import lost_settings
from ._source import ModuleWriter

IGNORE_FILE = ".jouleignore"
# Without project=, a package's data file is sent if the code names it, unless it is large or looks private.
DATA_BYTES_MAX = 10 << 20
PRIVATE = re.compile(r"secret|credential|passw|account|auth\b|tokens?\b|keys?\b|\.(env|pem|p12|log)$", re.IGNORECASE)
TAKES_NAMES = re.compile(r"(join|joinpath|Path|open|Loader|getLogger)$")
FILE_NAME = re.compile(r"\w[./]\w|\w/$")
DOTTED = re.compile(r"[A-Za-z_]\w*([.:]\w+)+")
ANY_MODULE = "<any module>"
READS_VARIABLE = re.compile(r"""(?:environ\[|environ\.get\(|getenv\()\s*["'](\w+)""")
OWN_VARIABLES = {"HOME", "PATH", "PWD", "TMPDIR", "HOSTNAME"}  # each machine has its own

Version = tuple[int, int, int] | None


class Bundle:
    """A function's module, the user's modules that it imports, its project directory, and this library."""

    def __init__(
        self,
        target: Any,
        definitions: Mapping[str, Any],
        project: Path | None,
        settings: Mapping[str, Any],
        variables: Variables,
    ):
        """`definitions` are the classes and functions that the arguments name."""
        self._project = project
        self._files: dict[str, Path] = {}
        self._versions: dict[str, Version] = {}  # of all files and directories that decide what is sent
        self._roots: set[Path] = set()  # the directories in which the project's modules were found
        self._imported = {"joule", "__main__"}
        self._strings: set[str] = set()  # in the code
        self._data: dict[str, Path] = {}  # the packages' other files
        if project is not None:
            self._add_project(project)
        writer = ModuleWriter(target, sorted(definitions.items()), variables, settings["is_served"])
        script = Path(getattr(sys.modules["__main__"], "__file__", "script.py")).absolute()
        own_file = f"__file__ = __file__.rpartition('/')[0] + {'/' + (self._place_of(script) or script.name)!r}"
        self._made = Module(writer.statements).files(f"{GENERATED_MODULE}.py", [own_file] * writer.uses_own_file)
        source = self._made[f"{GENERATED_MODULE}.py"].decode()
        self._add_imports(*read_code(source))
        strings = {text for statement in writer.statements if statement.packed for text in statement.packed.strings}
        self._add_imports(set(), set(filter(FILE_NAME.search, strings)))
        for text in (key.partition(UNNAMED)[2] for key in writer.definitions):
            self._add_imports(*read_code(text))
            source += text
        self._add_imports({re.split(r"[.:]", key)[0] for key in writer.definitions}, set())
        self._add_named_modules()
        self._add_data(settings["pip"], script.parent)
        self._refuse_secrets(source + json.dumps(settings), variables)
        self._files.update({f"joule/{path.name}": path for path in Path(__file__).parent.glob("*.py")})

        loggers = {value.name.partition(".")[0] for value in writer.bound.values() if isinstance(value, logging.Logger)}
        search_path = [Path(directory).absolute() for directory in sys.path] + sorted(self._roots)
        more = {
            "name": writer.name,
            "path": list(dict.fromkeys(filter(None, map(self._place_of, search_path)))),
            "logging": _logging.describe({*loggers, *self._strings, *self._own_modules(), "__main__"}),
        }
        self._made[SETTINGS_FILE] = json.dumps({**settings, **more}).encode()
        if project is not None and (project / IGNORE_FILE).is_file():  # the upload applies it to imported modules
            needed = "".join(f"\n!/{own}" for own in ("joule", "joule/**", f"{GENERATED_MODULE}.py"))
            self._made[IGNORE_FILE] = (read_text(project / IGNORE_FILE) + needed).encode()
        self._checks = writer.checks
        self._log_level = logging.root.level
        self._progress = progress_of(vars(sys.modules["__main__"]))
        named = {key: value for key, value in writer.definitions.items() if inspect.isclass(value)}
        self.classes = result_classes([target, *writer.definitions.values()]) | named
        """The classes that results may have."""
        self.aliases = Aliases(writer.objects)
        self._warn(writer, variables)

    def is_current(self) -> bool:
        """Report whether no file and no global has changed. Each call asks."""
        if progress_of(vars(sys.modules["__main__"])) > self._progress:  # new statements may have changed anything
            return False
        files_are_current = all(version_of(path) == version for path, version in self._versions.items())
        return files_are_current and self._log_level == logging.root.level and all(check() for check in self._checks)

    def _watch(self, path: Path) -> None:
        self._versions.setdefault(str(path), version_of(path))

    def _add_file(self, name: str, path: Path) -> None:
        self._watch(path)
        self._files[name] = path

    def _place_of(self, path: Path) -> str | None:
        """Return a path's name within the project, or None."""
        if self._project is None or is_installed(str(path)):
            return None
        path, project = path.resolve(), self._project.resolve()
        return path.relative_to(project).as_posix() if path.is_relative_to(project) else None

    def _add_project(self, project: Path) -> None:
        """Add the files that the joule program chooses."""
        os.scandir(project).close()  # raises the usual OSError for a wrong path
        self._watch(project)
        self._watch(project / IGNORE_FILE)
        listing = call(["__project-files"], project)
        for name in split_names(listing["directories"]):
            self._watch(project / name)
        for name in split_names(listing["names"]):
            self._add_file(name, project / name)

    def _add_imports(self, names: set[str], strings: set[str]) -> None:
        """Add top-level modules and packages and what they import, unless they are installed."""
        self._strings |= strings
        for name in sorted(names - self._imported):
            self._imported.add(name)
            for location in own_locations(name):
                self._add_module(name, location)

    def _add_named_modules(self) -> None:
        """Code that computes a module's name may import any that a text names, such as "models.small.Net"."""
        if ANY_MODULE not in self._strings:
            return
        nodes = ast.walk(ast.Module(scope_of(vars(sys.modules["__main__"])).statements, []))
        texts = self._strings | {str(node.value) for node in nodes if isinstance(node, ast.Constant)}
        paths = [re.split(r"[.:]", text)[:2] for text in texts if DOTTED.fullmatch(text)]
        self._add_imports({module for module, name in paths if defines(module, name)}, set())

    def _add_module(self, name: str, location: Path) -> None:
        place = name if location.is_dir() else f"{name}.py"
        root = self._place_of(location.parent)
        if root is not None and location.name == place:  # it stays beside its data
            self._roots.add(location.parent)
            place = Path(root, place).as_posix()
        has_data = root is None and (location / "__init__.py").exists()
        for target, path in entries_below(place, location):
            if path.is_dir():
                self._watch(path)
            elif path.suffix == ".py":
                self._add_file(target, path)
                self._add_imports(*read_code_file(path, version_of(path)))
            elif has_data:
                self._data[target] = path

    def _add_data(self, pip: list[str], script_directory: Path) -> None:
        """Add the data files that the code or pip= names, and warn of those that stay here."""
        for path in local_requirements(pip) if self._project is None else []:
            if path.is_file() and not path.is_absolute() and ".." not in path.parts:
                self._add_file(path.as_posix(), path.absolute())
        words = {word for text in self._strings for word in text.split("/")}
        named = {name: path for name, path in self._data.items() if words.intersection(name.split("/")[1:])}
        public = [name for name in named if not PRIVATE.search(name)]
        if public and sum(named[name].stat().st_size for name in public) <= DATA_BYTES_MAX:
            warn(f"hosts get the data files that the code names: {some_of(public)}")
            for name in public:
                self._add_file(name, named[name])
        for text in self._strings if self._project is None else []:
            if not os.path.isabs(text) and (os.path.isfile(text) or os.path.isfile(script_directory / text)):
                named[os.path.normpath(text)] = Path(text)
        if missing := sorted(named.keys() - self._files.keys()):
            warn(f"the code names files that stay on this machine: {some_of(missing)}. project= sends files")

    def _refuse_secrets(self, source: str, variables: Variables) -> None:
        variables.refuse_secrets(source, "the function's code or settings")
        for name, path in self._files.items() if variables.secret else []:
            if path.stat().st_size <= DATA_BYTES_MAX:
                variables.refuse_secrets(readable(path.read_bytes()), f"the file {name}")

    def _own_modules(self) -> set[str]:
        return {name for name in self._imported - {"joule", "__main__"} if own_locations(name)}

    def _warn(self, writer: ModuleWriter, variables: Variables) -> None:
        sent = {key_of(unwrap(value)).replace(":", ".") for value in writer.bound.values() if is_definition(value)}
        sent |= self._imported - {"joule", "__main__", "sys"}
        lost = set(lost_settings(scope_of(vars(sys.modules["__main__"])), sent, writer.bound, writer.sent_attributes))
        read = {text[1:] for text in lost | self._strings if text.startswith("$")}
        if settings := sorted(text for text in lost if not text.startswith("$")):
            warn(f"workers don't run the script, so they miss its {some_of(settings)}: set them within the function")
        if missing := sorted((read & os.environ.keys()) - variables.given - OWN_VARIABLES):
            warn(f"workers lack this machine's variables {some_of(missing)}: name them in env= or secret=")
        for file in self._edited_files(writer.functions):
            advice = "so workers may run other code than this process. Reload it, or start again"
            warn(f"{file} has changed since Python read it, {advice}", version_of(file))
        for text in writer.warnings:
            warn(text)

    def _edited_files(self, functions: list[types.FunctionType]) -> Iterator[str]:
        """Python keeps no module's text. But it has the functions' code, and usually the bytecode's file."""
        for module in own_modules():
            loader = vars(module).get("__loader__")  # pytest's rewrites the code, and a notebook has none
            if type(loader) is not SourceFileLoader or loader.name.partition(".")[0] not in self._imported:
                continue
            codes = {function.__code__ for function in functions if function.__code__.co_filename == loader.path}
            if has_old_bytecode(module) or (codes and codes - codes_in(loader.path, version_of(loader.path))):
                yield loader.path

    def fingerprint(self) -> str:
        digests = {name: digest_of(path, version_of(path)) for name, path in self._files.items()}
        digests |= {name: hashlib.sha256(data).hexdigest() for name, data in self._made.items()}
        return hashlib.sha256(json.dumps(digests, sort_keys=True).encode()).hexdigest()[:24]

    def write(self, directory: Path) -> None:
        for name, path in self._files.items():
            if name not in self._made:  # writing to a link would change the user's file
                link_or_copy(path.resolve(), directory / name)
        for name, data in self._made.items():
            (directory / name).parent.mkdir(exist_ok=True)
            (directory / name).write_bytes(data)


def some_of(names: list[str]) -> str:
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")


def read_text(path: Path) -> str:
    data = path.read_bytes()
    return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")


def link_or_copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(source, target)
    except OSError:  # as between file systems
        shutil.copy2(source, target)


def own_locations(name: str) -> list[Path]:
    """Return the file of a top-level module, or the directories of a package, if they are the user's own."""
    try:
        spec = importlib.util.find_spec(name)
    except ValueError:  # it was made at run time
        return []
    if spec is None:
        return []
    if spec.submodule_search_locations is None:
        locations = [spec.origin] if spec.origin and spec.origin.endswith(".py") else []
    else:
        locations = list(filter(os.path.isdir, spec.submodule_search_locations))
    return [Path(location).absolute() for location in locations if not is_installed(location)]


def defines(module: str, name: str) -> bool:
    """Report whether one of the user's modules has a name. So "upload.csv" is a file, even beside upload.py."""
    for location in own_locations(module):
        code = location / "__init__.py" if location.is_dir() else location
        if (location / name).is_dir() or (location / f"{name}.py").is_file():
            return True
        definition = rf"(?m)^((async )?def|class|from \S+ import .*?) ?\b{name}\b|^{name} *[:=]"
        if code.is_file() and re.search(definition, code.read_text(errors="replace")):
            return True
    return False


def split_names(encoded: str) -> list[str]:
    return [name for name in os.fsdecode(base64.b64decode(encoded)).split("\0") if name]


def entries_below(name: str, top: Path) -> Iterator[tuple[str, Path]]:
    """Yield a file, or a directory and its content without hidden files and virtual environments."""
    yield name, top
    for path in sorted(top.glob("[!.]*")):
        is_loop = path.is_symlink() and any(parent.resolve() == path.resolve() for parent in path.parents)
        is_code = not path.is_symlink() or (path / "__init__.py").exists()
        if path.is_file() or (path.is_dir() and is_code and not is_loop and not is_generated(path)):
            yield from entries_below(f"{name}/{path.name}", path)


def is_generated(directory: Path) -> bool:
    is_environment = (directory / "pyvenv.cfg").exists() or (directory / "conda-meta").exists()
    return is_environment or directory.name in ("__pycache__", "node_modules")


def read_code(source: str | bytes) -> tuple[set[str], set[str]]:
    """Return the top-level names that a module imports, and its strings that may be names of files or loggers.

    The strings include the environment variables that it reads, as $NAME, and ANY_MODULE for a computed import.
    """
    modules: set[str] = set()
    code = source if isinstance(source, str) else source.decode(errors="replace")
    strings = {f"${name}" for name in READS_VARIABLE.findall(code)}
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(aliases):
                modules.update(alias.name for alias in aliases)
            case ast.ImportFrom(str(module), level=0):
                modules.add(module)
            case ast.BinOp(op=ast.Div(), right=ast.Constant(str(text))):
                strings.add(text)
            case ast.Call(ast.Name(name) | ast.Attribute(attr=name), arguments) if TAKES_NAMES.search(name):
                strings.update(str(part.value) for part in arguments if isinstance(part, ast.Constant))
            case ast.Call(function, [ast.Constant(str(module)) | ast.JoinedStr([ast.Constant(str(module)), *_]), *_]):
                if ast.unparse(function).endswith(("import_module", "__import__")):
                    modules.add(module)
            case ast.Call(ast.Name("import_module" | "__import__") | ast.Attribute(attr="import_module")):
                strings.add(ANY_MODULE)
            case ast.Constant(str(text)) if len(text) < 250 and FILE_NAME.search(text):
                strings.add(text)
    return {module.partition(".")[0] for module in modules} - {""}, strings


def version_of(path: Path | str) -> Version:
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_mtime_ns, status.st_size, status.st_ctime_ns


def has_old_bytecode(module: types.ModuleType) -> bool:
    """Compare a module's file with the time and size that its import has recorded, as PEP 552 describes."""
    try:
        status = os.stat(vars(module)["__loader__"].path)
        with open(getattr(module.__spec__, "cached", None) or "", "r+b") as file:  # Python renews only a writable one
            flags, seconds, size = struct.unpack("<4x3I", file.read(16))
    except (OSError, struct.error):
        return False
    return not sys.dont_write_bytecode and not flags and (seconds, size) != (int(status.st_mtime), status.st_size)


@functools.cache
def codes_in(file: str, _version: Version) -> set[types.CodeType]:
    try:
        return set(codes_within(compile(Path(file).read_bytes(), file, "exec", dont_inherit=True)))
    except (OSError, SyntaxError):
        return set()


@functools.cache
def read_code_file(path: Path, _version: Version) -> tuple[set[str], set[str]]:
    try:
        return read_code(path.read_bytes())
    except SyntaxError:  # the worker reports it, if it imports this file
        return set(), set()


@functools.cache
def digest_of(path: Path, _version: Version) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()
