import dataclasses
import importlib
import json
import math
import pickle
import random
import subprocess
import sys
import traceback
import urllib.error
from typing import Any

import numpy
import pytest

import joule
from joule import InsufficientError
from joule._classes import key_of, result_classes
from joule._results import UNFIT, error_of, result_of
from joule._values import BUILT_IN_EXCEPTIONS, decode, encode


def travel(value: object, floats_as_text: bool = False) -> Any:
    return decode(json.loads(json.dumps(encode(value, floats_as_text), allow_nan=False)))


def random_value(draw: random.Random, depth: int) -> object:
    leaves = [None, True, 2**70, -0.1, math.inf, "", "$bytes", "é\n\ud800", draw.randbytes(3)]
    keys = ["a", "$array", "$dict", "$float", 1, None, 0.5]
    match draw.randrange(3) if depth else 0:
        case 1:
            return [random_value(draw, depth - 1) for _ in range(draw.randrange(4))]
        case 2:
            return {draw.choice(keys): random_value(draw, depth - 1) for _ in range(draw.randrange(4))}
    return draw.choice(leaves)


def test_random_values_arrive_unchanged() -> None:
    draw = random.Random(1)
    for _ in range(2000):
        value = random_value(draw, 4)
        assert travel(value) == value


@pytest.mark.parametrize("floats_as_text", [False, True])
@pytest.mark.parametrize("dtype", ["f2", "f4", ">f8", "i8", "u1", "?", "c8", "U3", "S2", "M8[s]"])
def test_arrays(dtype: str, floats_as_text: bool) -> None:
    for array in [numpy.arange(6).reshape(2, 3).T, numpy.zeros((0, 2)), numpy.array(7)]:
        sent = array.astype(dtype)
        got = travel(sent, floats_as_text)
        assert (got.dtype, got.shape, got.tobytes()) == (sent.dtype, sent.shape, sent.tobytes())
        assert got.flags.writeable


def test_checked_arrays_have_numbers_that_a_tolerance_can_compare() -> None:
    assert "[0.5, 1.5]" in json.dumps(encode(numpy.array([0.5, 1.5], "f4"), floats_as_text=True))


def test_numpy_scalars_and_tuples_become_plain() -> None:
    assert travel((numpy.float32(0.5), numpy.int8(3), numpy.True_)) == [0.5, 3, True]
    assert math.isnan(travel(numpy.float64("nan")))


@pytest.mark.parametrize("value", [iter([]), object(), numpy.zeros(1, "i4,O"), numpy.ma.masked_array([1]), lambda: 1])
def test_what_cannot_travel_is_named(value: object) -> None:
    with pytest.raises(TypeError, match=type(value).__name__):
        encode([value])


@pytest.mark.parametrize(
    "output",
    [
        {"$array": {"dtype": "|O", "shape": [1], "data": {"$bytes": "AAAAAAAAAAA="}}},
        {"$array": {"dtype": [["a", "O"]], "shape": [1], "data": {"$bytes": "AAAAAAAAAAA="}}},
        {"$array": {"dtype": "<U999999", "shape": [2], "data": [1, 2]}},
        {"$array": {"dtype": "<f8", "shape": [10**12], "data": {"$bytes": ""}}},
        {"$array": 1},
        {"$name": ["os:system"]},
        {"$dtype": ["load"]},
        {"$column": [{"$range": [0, 10**12, 1]}, "object"]},
        {"$Fraction": ["1e999999999", None]},
        {"$Fraction": [{"$Decimal": ["1e9"]}, 1]},
        {"$multiindex": [{"$range": [0, 9, 1]}]},
        {"$SimpleNamespace": [{"\x1b": 1}]},
        {"$pickle": []},
        {"$exception": [["builtins:SystemExit"], {}]},
        {"$exception": [["builtins:OSError"], {"$range": [0, 10**12, 1]}]},
        {"$bytes": "?"},
        {"$dict": [[[], 1]]},
        {"$float": 10**400},
    ],
)
def test_a_hostile_result_is_refused(output: object) -> None:
    with pytest.raises(joule.RemoteError, match="unreadable result") as raised:
        result_of({"output": output, "host": "h1"}, {})
    assert raised.value.host == "h1"


def test_a_pickle_stays_bytes() -> None:
    assert travel(pickle.dumps(print)) == pickle.dumps(print)


def test_a_traceback_cannot_command_the_terminal() -> None:
    assert str(joule.RemoteError("\x1b]52;c;x\x07\nValueError", "h1")) == "failed on h1:\n?]52;c;x?\nValueError"


@dataclasses.dataclass
class Expected:
    size: int


@dataclasses.dataclass
class Unrelated:
    size: int


class Tool:
    pass


def expecting() -> object:
    return Tool() and Expected(1)


@pytest.mark.parametrize("key", [key_of(Unrelated), key_of(Tool), "subprocess:Popen", key_of(Expected)])
def test_a_host_cannot_choose_the_class(key: str) -> None:
    result = result_of({"output": {"$object": [key, {"size": 1}]}}, result_classes([expecting]))
    assert type(result).__name__ == ("Expected" if key == key_of(Expected) else "SimpleNamespace")
    assert result.size == 1


def test_a_result_gets_the_current_version_of_a_subclass() -> None:
    """A notebook keeps a class after its cell has defined it again."""
    versions = [type("Child", (Expected,), {}) for _ in range(2)]
    current = versions[1]
    assert result_classes([lambda: current()])[key_of(current)] is current


@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, StopIteration, joule.InsufficientError, dict])
def test_a_host_cannot_choose_any_exception(kind: type) -> None:
    error = error_of({"error": "text", "exception": {"classes": [key_of(kind)], "data": {}}}, {})
    assert type(error) is joule.RemoteError


class Finalized(Exception):
    def __del__(self) -> None:
        raise AssertionError("it has run")


@pytest.mark.parametrize("key", ["pickle:Pickling" + "Error", "poplib:error_proto", "os:environ.clear"])
def test_a_host_can_choose_only_exceptions_that_the_code_names(key: str) -> None:
    keys = [key, "builtins:KeyError"]
    assert type(error_of({"error": "text", "exception": {"classes": keys}}, {})).__name__ == "KeyError"
    assert type(result_of({"output": {"$exception": [keys, {}]}}, {})) is KeyError
    assert "poplib" not in sys.modules


def test_a_host_cannot_choose_the_position_in_a_unicode_error() -> None:
    assert type(travel(UnicodeDecodeError("utf-8", b"a", -(2**40), 1 - 2**40, "reason"))) is UnicodeError


def test_a_host_cannot_run_an_exceptions_finalizer() -> None:
    keys = [key_of(Finalized), "builtins:Exception"]
    assert not isinstance(error_of({"error": "text", "exception": {"classes": keys}}, {}), Finalized)
    assert type(result_of({"output": {"$exception": [keys, {}]}}, {})) is Exception


@pytest.mark.parametrize("name", ["SyntaxError", "ExceptionGroup", "OSError"])
def test_a_returned_exception_expands_nothing_and_cannot_command_the_terminal(name: str) -> None:
    endless = {"$range": [0, 10**12, 1]}
    data = {"args": {"$tuple": ["\a", endless]}, "errno": 1, "strerror": "\a", "__notes__": ["\a"]}
    error = result_of({"output": {"$exception": [[f"builtins:{name}", "builtins:Exception"], data]}}, {})
    assert error.args == ("?", range(10**12))
    assert "\a" not in "".join(traceback.format_exception(error))


def test_a_host_cannot_raise_the_librarys_errors_by_an_imported_name() -> None:
    error = error_of({"error": "text", "exception": {"classes": [f"{__name__}:InsufficientError"]}}, {})
    assert not isinstance(error, InsufficientError)


def test_a_host_cannot_replace_an_errors_own_fields() -> None:
    data = {"host": "other", "code": "x", "_message": "\a", "__notes__": ["\a"], "args": {"$tuple": ["\a"]}}
    error = error_of({"error": "text", "host": "h", "exception": {"classes": ["builtins:KeyError"], "data": data}}, {})
    assert isinstance(error, KeyError)
    assert (error.host, error.code, str(error)) == ("h", "remote", "failed on h:\ntext")
    assert not hasattr(error, "__notes__")


@pytest.mark.parametrize("floats_as_text", [False, True])
def test_data_frames(floats_as_text: bool) -> None:
    pandas = importlib.import_module("pandas")
    days = pandas.date_range("2026-03-28", periods=3, tz="Europe/Paris")
    columns = {
        "float": [1.5, None, 3],
        "text": ["a", None, "c"],
        "objects": pandas.Series(["a", "b", "c"], dtype=object),
        "mixed": [(1, 2), {"a": days[0]}, pandas.NaT],
        "nullable": pandas.array([1, None, 3], "Int8"),
        "bins": pandas.cut([1, 2, 3], 2),
        "days": days,
        "months": days.tz_localize(None).to_period("M"),
        7: days - days[0],
    }
    frame = pandas.DataFrame(columns)
    indexed = [frame.set_index(name) for name in ("days", "bins", "months", "objects", ["text", "nullable"])]
    for sent in [frame, frame[:0], frame[[]], frame[["float", "float"]], frame.set_axis(days), frame.T, *indexed]:
        pandas.testing.assert_frame_equal(travel(sent, floats_as_text), sent)
    for _, column in frame.items():
        pandas.testing.assert_series_equal(travel(column, floats_as_text), column)


def test_each_usual_exception_keeps_its_class() -> None:
    named = [json.JSONDecodeError, subprocess.CalledProcessError, subprocess.TimeoutExpired, urllib.error.URLError]
    for key, kind in (BUILT_IN_EXCEPTIONS | {key_of(kind): kind for kind in named}).items():
        if not issubclass(kind, UNFIT):
            assert isinstance(error_of({"error": "text", "exception": {"classes": [key]}}, {}), kind)


def test_a_host_cannot_repeat_the_search_for_a_class(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each search reads all of the user's source. The next record searches again, since a cell may have run."""
    searched: list[str] = []
    monkeypatch.setattr("joule._results.named_exception", searched.append)
    record = {"output": [{"$exception": [["builtins:KeyError"], {}]}] * 100}
    for _ in range(2):
        assert len(result_of(record, {})) == 100
    assert searched == ["builtins:KeyError"] * 2
