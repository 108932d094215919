"""The values of NumPy, PyTorch and pandas. A package is imported only when one of its values arrives."""

import ctypes
import datetime
import re
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

# Booleans, numbers, times and fixed-size strings. NumPy's other types can hold objects.
PLAIN_DTYPE = re.compile(r"[<>|]([biufcSU]\d{1,6}|[mM]8(\[\w{1,8}\])?)")
TENSOR_DTYPE = re.compile(r"bool|u?int\d+|b?float\d+|float8_\w+|complex\d+")
# The types of pandas whose items travel one by one.
COLUMN_DTYPE = re.compile(r"object|str|string|boolean|U?Int\d+|Float\d+|(period|interval)\[.+\]|\w+\[pyarrow\]")
ZONE = re.compile(r"[A-Z][\w/:+-]*")

Tagged = tuple[str, Any] | None


def split(value: Any, floats_as_text: bool) -> Tagged:
    """Return a value's tag and parts, or None if it can't travel this way."""
    for name, split_one in (("numpy", split_numpy), ("torch", split_torch), ("pandas", split_pandas)):
        package = sys.modules.get(name)
        tagged = split_one(package, value, floats_as_text) if package else None
        if tagged:
            return tagged
    return None


def split_numpy(numpy: Any, value: Any, floats_as_text: bool) -> Tagged:
    if isinstance(value, numpy.datetime64 | numpy.timedelta64 | numpy.complexfloating):
        return "$scalar", [numpy.array(value)]
    if isinstance(value, numpy.dtype) and (value.kind == "O" or PLAIN_DTYPE.fullmatch(value.str)):
        return "$dtypeof", [numpy.empty(0, value)]
    if type(value) is numpy.ndarray and value.dtype.kind == "O":
        return "$objects", [list(value.shape), *value.flat]
    if type(value) not in (numpy.ndarray, numpy.memmap) or not PLAIN_DTYPE.fullmatch(value.dtype.str):
        return None
    data = value.ravel().tolist() if floats_as_text and value.dtype.kind == "f" else value.tobytes()
    return "$array", {"dtype": value.dtype.str, "shape": list(value.shape), "data": data}


def array_of(dtype: str, shape: list[int], data: bytes | list[float]) -> Any:
    numpy = import_module("numpy")
    if not PLAIN_DTYPE.fullmatch(dtype):
        raise ValueError(f"an array's dtype must be a plain one (got {dtype!r:.60})")
    if isinstance(data, bytes):
        return numpy.frombuffer(bytearray(data), dtype).reshape(expect(shape, list))
    if numpy.dtype(dtype).kind != "f":
        raise ValueError(f"only an array of floats may come as text (got {dtype!r})")
    return numpy.array([float(number) for number in expect(data, list)], dtype).reshape(expect(shape, list))


def objects_of(shape: list[int], *items: object) -> Any:
    array = import_module("numpy").empty(len(items), object)
    for position, item in enumerate(items):
        array[position] = item
    return array.reshape(expect(shape, list))


def expect(value: Any, kind: Any) -> Any:
    """Refuse other types, and above all a range, with which a host could fill this machine's memory."""
    if not isinstance(value, kind):
        raise ValueError(f"a {type(value).__name__} has come in place of a {kind.__name__}")
    return value


def split_torch(torch: Any, value: Any, floats_as_text: bool) -> Tagged:
    if isinstance(value, torch.device):
        return "$device", [str(value)]
    if isinstance(value, torch.dtype):
        return "$dtype", [str(value).removeprefix("torch.")]
    if not isinstance(value, torch.Tensor) or value.layout != torch.strided or value.is_quantized:
        return None
    tensor = value.detach().cpu().resolve_conj().resolve_neg().contiguous()
    if floats_as_text and tensor.is_floating_point():
        data = tensor.flatten().tolist()
    else:  # NumPy may be missing, and has no bfloat16
        data = ctypes.string_at(tensor.data_ptr(), tensor.numel() * tensor.element_size())
    return "$tensor", [tensor.dtype, list(tensor.shape), data, value.requires_grad]


def dtype_of(name: str) -> Any:
    if not TENSOR_DTYPE.fullmatch(name):
        raise ValueError(f"a tensor's dtype must be a plain one (got {name!r:.60})")
    return getattr(import_module("torch"), name)


def tensor_of(dtype: Any, shape: list[int], data: bytes | list[float], requires_grad: bool) -> Any:
    torch = import_module("torch")
    if data and isinstance(data, bytes):
        tensor = torch.frombuffer(bytearray(data), dtype=dtype).clone()
    else:
        tensor = torch.tensor([float(number) for number in expect(data or [], list)], dtype=dtype)
    return tensor.reshape(expect(shape, list)).requires_grad_(requires_grad)


def split_pandas(pandas: Any, value: Any, _: bool) -> Tagged:
    if value is pandas.NA or value is pandas.NaT:
        return ("$NA" if value is pandas.NA else "$NaT"), []
    match value:
        case pandas.DataFrame():
            return "$frame", [value.index, value.columns, *(column.array for _, column in value.items())]
        case pandas.Series():
            return "$series", [value.index, value.name, value.array]
        case pandas.RangeIndex():
            return "$rangeindex", [value.start, value.stop, value.step, value.name]
        case pandas.MultiIndex():
            return "$multiindex", [
                {"name": name, "column": value.get_level_values(n).array} for n, name in enumerate(value.names)
            ]
        case pandas.Index():
            return "$index", [
                value.array,
                value.name,
                None if value.dtype.kind == "O" else getattr(value, "freqstr", None),
            ]
        case pandas.Categorical():
            return "$categorical", [value.codes, value.categories.array, value.ordered]
        case pandas.Timestamp() | pandas.Timedelta():
            return "$item", [pandas.Series([value]).array]
        case pandas.Period():
            return "$period", [value.ordinal, value.freqstr]
        case pandas.Interval():
            return "$interval", [value.left, value.right, value.closed]
        case pandas.api.extensions.ExtensionArray():
            return split_column(value)
    return None


def split_column(column: Any) -> Tagged:
    zone = getattr(column.dtype, "tz", None)
    if zone is not None:
        name = re.sub(r"^tzfile\('(.*zoneinfo/)?|'\)$", "", str(zone))  # dateutil names a file
        if not ZONE.fullmatch(name) and zone.utcoffset(None) is not None:
            name = str(datetime.timezone(zone.utcoffset(None)))
        return ("$times", [read_only(column.tz_convert(None)), name]) if ZONE.fullmatch(name) else None
    if COLUMN_DTYPE.fullmatch(str(column.dtype)):
        return "$column", [list(column), str(column.dtype)]
    is_plain = re.fullmatch(r"[a-z]+\d*(\[\w?s\])?", str(column.dtype))
    return ("$column", [read_only(column), None]) if is_plain else None


def read_only(column: Any) -> Any:
    """pandas copies a column before it writes to it, so columns that share memory need no warning."""
    return import_module("numpy").broadcast_to(column.to_numpy(), len(column))


def pandas() -> Any:
    return import_module("pandas")


def ndarray(value: Any) -> Any:
    return expect(value, import_module("numpy").ndarray)


def column_of(items: Any, dtype: str | None) -> Any:
    if dtype is None:
        return pandas().Series(ndarray(items)).array
    if not COLUMN_DTYPE.fullmatch(dtype):
        raise ValueError(f"a column's dtype must be a plain one (got {dtype!r:.60})")
    return pandas().Series(expect(items, list), dtype=dtype).array


def times_of(array: Any, zone: str) -> Any:
    if not ZONE.fullmatch(zone):  # pandas would open the file that "dateutil/…" names
        raise ValueError(f"a time zone must be a name such as Europe/Paris (got {zone!r:.60})")
    return column_of(array, None).tz_localize("UTC").tz_convert(zone)


def as_series(column: Any) -> Any:
    """Keep pandas from guessing a type for objects."""
    expect(column, pandas().api.extensions.ExtensionArray)
    return pandas().Series(column, dtype=object if str(column.dtype) == "object" else None)


def series_of(index: Any, name: Any, column: Any) -> Any:
    series = as_series(column)
    series.index, series.name = index, name
    return series


def frame_of(index: Any, labels: Any, *columns: Any) -> Any:
    frame = pandas().DataFrame(dict(enumerate(map(as_series, columns))), index=None if columns else index)
    frame.index, frame.columns = index, labels
    return frame


def index_of(column: Any, name: Any, frequency: str | None = None) -> Any:
    series = as_series(column)
    index = pandas().Index(series, dtype=series.dtype, name=name, tupleize_cols=False)
    if frequency:
        index.freq = frequency
    return index


BUILDERS: dict[str, Callable[..., Any]] = {
    "$scalar": lambda array: array[()],
    "$dtypeof": lambda array: ndarray(array).dtype,
    "$objects": objects_of,
    "$device": lambda name: import_module("torch").device(name),
    "$dtype": dtype_of,
    "$tensor": tensor_of,
    "$NA": lambda: pandas().NA,
    "$NaT": lambda: pandas().NaT,
    "$frame": frame_of,
    "$series": series_of,
    "$rangeindex": lambda start, stop, step, name: pandas().RangeIndex(range(start, stop, step), name=name),
    "$multiindex": lambda *levels: pandas().MultiIndex.from_arrays([index_of(**level) for level in levels]),
    "$index": index_of,
    "$categorical": lambda codes, categories, ordered: pandas().Categorical.from_codes(
        ndarray(codes), index_of(categories, None), ordered
    ),
    "$item": lambda column: column[0],
    "$period": lambda ordinal, frequency: pandas().Period(ordinal=ordinal, freq=frequency),
    "$interval": lambda left, right, closed: pandas().Interval(left, right, closed),
    "$column": column_of,
    "$times": times_of,
}
