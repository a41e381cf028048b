"""Conversions of metagraphs and matrices for numpy, pandas, torch and notebooks.

The libraries are optional, so that the package stays small. Each of them loads on first use.
"""

from collections.abc import Mapping, Sequence
from html import escape
from importlib import import_module
from typing import TYPE_CHECKING, Any

from mycelium import _arguments
from mycelium.errors import MissingExtraError

if TYPE_CHECKING:
    import numpy as np
    import pandas as pd
    import torch  # pyright: ignore[reportMissingImports]
    from pydantic import BaseModel

# A notebook stores each table that it shows.
_ROWS_IN_NOTEBOOK = 50

# All texts are addresses. The longest one has 48 characters.
_TEXT = "U48"
_KINDS: dict[object, str] = {bool: "?", int: "i8", float: "f8"}


class NeuronTable:
    """Conversions of an object with neurons. Each neuron is a row, and each of its fields is a column."""

    netuid: int

    def _table(self) -> "tuple[type[BaseModel], Sequence[BaseModel]]":
        """Return the type of the neurons, and the neurons."""
        raise NotImplementedError

    def to_numpy(self) -> "np.ndarray[Any, Any]":
        """Return an array with one record for each neuron. `array["incentive"]` is the column with this name.

        An axon is a text such as `10.1.2.3:8091`, or empty. Needs the extra `numpy`.
        """
        numpy = _library("numpy")
        kind, neurons = self._table()
        columns = [(name, _KINDS.get(field.annotation, _TEXT)) for name, field in kind.model_fields.items()]
        records = [tuple(_cell(getattr(neuron, name)) for name, _ in columns) for neuron in neurons]
        return numpy.array(records, dtype=columns)  # type: ignore[no-any-return]

    def to_pandas(self) -> "pd.DataFrame":
        """Return a `DataFrame` with the columns of `to_numpy`. Needs the extra `pandas`."""
        return _library("pandas").DataFrame(self.to_numpy())

    def to_torch(self) -> "dict[str, torch.Tensor]":
        """Return a tensor for each column that contains no text. Fractions are `float32`. Needs the extra `torch`."""
        torch, array = _library("torch"), self.to_numpy()
        columns = {name: array[name].copy() for name in array.dtype.names or () if array[name].dtype.kind != "U"}
        return {name: _tensor(torch, column) for name, column in columns.items()}

    def _repr_html_(self) -> str:
        """Show the first neurons as a table in a notebook."""
        kind, neurons = self._table()
        shown = neurons[:_ROWS_IN_NOTEBOOK]
        count = f"{len(neurons)} neurons" if len(shown) == len(neurons) else f"{len(shown)} of {len(neurons)} neurons"
        rows = [_row("th", kind.model_fields)]
        rows += [_row("td", (getattr(neuron, name) for name in kind.model_fields)) for neuron in shown]
        return f"<table><caption>Subnet {self.netuid}: {count}</caption>{''.join(rows)}</table>"


class MatrixConversions:
    """Conversions of weights or bonds. The rows are validators, and the columns are the neurons that they rate."""

    def _shares(self) -> Mapping[int, Mapping[int, float]]:
        """Return the shares by UID, for the UID of each validator."""
        raise NotImplementedError

    def _size(self) -> int:
        """Return the number of neurons, as far as it is known."""
        shares = self._shares()
        return 1 + max((uid for row in shares for uid in (row, *shares[row])), default=-1)

    def to_numpy(self, size: int | None = None) -> "np.ndarray[Any, Any]":
        """Return a square array. `array[validator, neuron]` is a share from 0 to 1. Needs the extra `numpy`.

        `size` is the number of rows and columns, such as `len(metagraph.neurons)`.
        """
        minimum = MatrixConversions._size(self)
        size = self._size() if size is None else _arguments.integer("size", size, 0x1_0000, minimum)
        array = _library("numpy").zeros((size, size))
        for uid, row in self._shares().items():
            array[uid, list(row)] = list(row.values())
        return array  # type: ignore[no-any-return]

    def to_pandas(self, size: int | None = None) -> "pd.DataFrame":
        """Return a `DataFrame` with the UIDs as index and columns. Needs the extra `pandas`."""
        return _library("pandas").DataFrame(self.to_numpy(size))

    def to_torch(self, size: int | None = None) -> "torch.Tensor":
        """Return a square tensor of the type `float32`. Needs the extra `torch`."""
        return _tensor(_library("torch"), self.to_numpy(size))


def _library(name: str) -> Any:  # noqa: ANN401
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        raise MissingExtraError(
            f"`{error.name}` is not installed: run `pip install {name}`", name=error.name
        ) from error


def _tensor(torch: Any, array: "np.ndarray[Any, Any]") -> Any:  # noqa: ANN401
    # The parameters of models have this type, and torch does not multiply tensors of different types.
    return torch.asarray(array, dtype=torch.float32 if array.dtype.kind == "f" else None)


def _cell(value: object) -> object:
    return value if isinstance(value, (bool, int, float)) else str(value or "")


def _row(tag: str, values: Any) -> str:  # noqa: ANN401
    texts = (f"{value:,.6g}" if isinstance(value, float) else str(_cell(value)) for value in values)
    return f"<tr>{''.join(f'<{tag}>{escape(text)}</{tag}>' for text in texts)}</tr>"
