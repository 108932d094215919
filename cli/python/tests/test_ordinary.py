"""Programs whose author didn't know the library. beside_cloudpickle.py runs them with cloudpickle too."""

import pytest
from differential import ORDINARY, outcome

# Where the library falls short of its rule, by cause.
A_TUPLE_BECOMES_A_LIST = [
    "collatz lengths with lru_cache",
    "model class with a base class in another module",
    "async retrieval class in a module",
    "context manager that traces pipeline stages",
    "sentinel for missing values",
    "logs and warnings collected per task",
]
AN_ERRORS_TEXT_IS_ITS_TRACEBACK = [
    "retry decorator under the remote decorator",
    "custom exception with fields",
    "error hierarchy in a module with a failing batch",
    "notebook that debugs a failing call",
]
A_RESULT_WOULD_NEED_A_PICKLE = [
    "custom transformer in a scikit-learn pipeline",
    "pydantic validation error caught by the caller",
    "fitted closure returned from a worker",
    "modules that import each other",
    "notebook that fits on a worker and predicts on both sides",
]
CODE_IS_NOT_FOUND = [
    "custom dataframe accessor",
]
OUTCOMES = {
    "notebook that adds a field to a dataclass": "differs after a warning",
    **dict.fromkeys(A_TUPLE_BECOMES_A_LIST + AN_ERRORS_TEXT_IS_ITS_TRACEBACK, "differs after a warning"),
    **dict.fromkeys(A_RESULT_WOULD_NEED_A_PICKLE + CODE_IS_NOT_FOUND, "fails"),
}


@pytest.mark.usefixtures("one_host")
@pytest.mark.parametrize("name", ORDINARY)
def test_an_ordinary_program(name: str) -> None:
    assert outcome(ORDINARY[name]) == OUTCOMES.get(name, "right")
