"""The table reader: rows of a file, a folder, a hub dataset or a `datasets.Dataset`."""

from __future__ import annotations

import os
import re
from array import array
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgpack

from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.formats import (
    BATCH_ROWS,
    RowTest,
    get_format,
    read_batches,
    read_records,
)
from symphony_fl.data.names import list_names
from symphony_fl.data.sheets import Records
from symphony_fl.data.text_files import check_size
from symphony_fl.data.values import to_text

__all__ = [
    "HUB_NAME",
    "PROGRESS_ROWS",
    "DataError",
    "Part",
    "Progress",
    "Table",
    "is_dataset_folder",
    "read_table",
    "stream_table",
]

Progress = Callable[[str], None]

HUB_NAME = re.compile(r"\w[\w.-]*/[\w.-]+", re.ASCII)
PROGRESS_ROWS = 100_000
MAX_ROWS = 20_000_000
MAX_COLUMNS = 10_000

_SPLIT_WORDS = {
    "train": ("train", "training"),
    "validation": ("validation", "valid", "val", "dev"),
    "test": ("test", "testing", "eval", "evaluation"),
}
_METADATA_FILES = frozenset({"dataset_info.json", "dataset_infos.json", "source.json"})


class Part(NamedTuple):
    """The rows of one file or dataset. `name` is a file's path within its folder; a sheet's cells are all text."""

    records: Records
    name: str = ""
    is_sheet: bool = False
    file: Path | None = None


class Table:
    """Rows in file order, packed into one buffer of about the size of the same rows as JSONL.

    Indexing and iteration return each row as a new dict.

    Attributes
    ----------
    source : name of the source, for messages
    numbers : each row's number in its file; numbering continues across the files of a folder
    skipped : number and reason of each unreadable row
    notes : guesses that the reader made
    """

    def __init__(self, source: str) -> None:
        self.source = source
        self.numbers = array("q")
        self.skipped: list[tuple[int, str]] = []
        self.notes: list[str] = []
        self._columns: dict[str, Any] = {}
        self._buffer = bytearray()
        self._offsets = array("q", [0])
        self._files: list[tuple[int, str]] = []
        self._last_number = 0

    @property
    def column_names(self) -> list[str]:
        """Names of all columns, in order of first appearance."""
        return list(self._columns)

    @property
    def files(self) -> list[str]:
        """Names of the files that were read, if the source is a folder."""
        return [name for _, name in self._files if name]

    def __len__(self) -> int:
        return len(self.numbers)

    def __getitem__(self, index: int) -> dict[str, Any]:
        index = range(len(self.numbers))[index]
        packed = self._buffer[self._offsets[index] : self._offsets[index + 1]]
        row: dict[str, Any] = msgpack.unpackb(packed, ext_hook=_unpack_integer, strict_map_key=False)
        return row

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return map(self.__getitem__, range(len(self)))

    def locate(self, number: int) -> str:
        """Return the location of a row number for a message: "row 12", or "a.csv, row 3" if the source is a folder."""
        start, name = next(entry for entry in reversed(self._files) if entry[0] < number)
        return f"{name}, row {number - start}" if name else f"row {number}"

    def map_rows(self, convert: Callable[[dict[str, Any]], dict[str, Any]]) -> Table:
        """Return a table of converted rows with the same numbers. A `RowError` skips its row."""

        def convert_all() -> Records:
            for row_number, row in zip(self.numbers, self, strict=True):
                try:
                    yield row_number, convert(row)
                except RowError as error:
                    yield row_number, error

        table = Table(self.source)
        table.notes = list(self.notes)
        table.skipped = list(self.skipped)
        table.extend(convert_all())
        table._files = list(self._files)
        return table

    def extend(self, records: Records, name: str = "", progress: Progress | None = None) -> None:
        """Append the rows of the file `name`, and record unusable ones in `skipped`.

        Raises `DataError` beyond the limits on bytes, rows or columns.
        """
        start = self._last_number
        pack = msgpack.Packer(default=_pack_other).pack
        self._files.append((start, name))
        for row_number, row in records:
            self._last_number = start + row_number
            try:
                if not isinstance(row, dict):
                    raise row if isinstance(row, RowError) else RowError("must be an object of fields")
                self._buffer += pack(row)
            except UnicodeError:
                self.skipped.append((start + row_number, "invalid characters; save the file as UTF-8"))
            except ValueError as error:
                self.skipped.append((start + row_number, str(error)))
            else:
                self._offsets.append(len(self._buffer))
                self.numbers.append(start + row_number)
                self._columns.update(row)
            count = len(self.numbers) + len(self.skipped)
            check_size(len(self._buffer), self.source)
            if count > MAX_ROWS or len(self._columns) > MAX_COLUMNS:
                raise DataError(
                    f"{self.source}: exceeds the limit of {MAX_ROWS:,} rows or {MAX_COLUMNS:,} columns"
                )
            if progress and count % PROGRESS_ROWS == 0:
                progress(f"Reading {Path(self.source).name}: {count:,} rows")


def _pack_other(value: Any) -> Any:
    """Keep integers beyond 64 bits exact, and store dates and decimals as text."""
    return msgpack.ExtType(0, str(value).encode()) if isinstance(value, int) else to_text(value)


def _unpack_integer(_code: int, digits: bytes) -> int:
    """Decode an integer too large for msgpack, which was packed as an extension holding its decimal digits."""
    return int(digits)


def read_table(
    source: Any, *, split: str = "train", config: str = "", progress: Progress | None = None
) -> Table:
    """Read all rows of a source. Unreadable rows are listed in `Table.skipped`.

    Parameters
    ----------
    source : a file, a folder, a hub dataset `owner/name`, or a `datasets.Dataset` or `DatasetDict`
    split : split of a source that has several
    config : configuration of a hub dataset, subfolder of a folder, or sheet of a workbook
    progress : called with a status line every `PROGRESS_ROWS` rows

    Raises
    ------
    DataError
        The source is missing, unreadable or too large.
    """
    table = Table(os.fspath(source) if isinstance(source, str | os.PathLike) else "dataset")
    for part in stream_table(source, table.notes, split=split, config=config):
        table.extend(part.records, part.name, progress)
    return table


def stream_table(
    source: Any,
    notes: list[str],
    *,
    split: str = "train",
    config: str = "",
    is_row: RowTest | None = None,
    keep_empty: bool = False,
) -> Iterator[Part]:
    """Yield the parts of a source, whose rows are read on demand. See `read_table`.

    Guesses about the files are appended to `notes`. With `keep_empty`, a sheet's rows of empty cells are rows too.
    """
    if not isinstance(source, str | os.PathLike):
        yield Part(_read_dataset(source, "dataset", split, config))
        return
    name = os.fspath(source)
    if not name:
        raise DataError("no data source given; name a file, a folder or a hub dataset owner/name")

    def open_file(file: Path, sheet: str, relative: str = "") -> Part:
        """Return a file's lazily read rows as a part. `relative` is its path within a folder source, if any."""
        records = read_records(file, notes, split=split, sheet=sheet, is_row=is_row, keep_empty=keep_empty)
        return Part(records, relative, get_format(file) in ("CSV", "TSV", "XLSX"), file)

    path = Path(os.path.expanduser(name))
    if os.path.isfile(path):
        yield open_file(path, config)
    elif _is_saved_dataset(path):
        yield Part(_read_dataset(path, name, split, config))
    elif _needs_builder(path):
        yield Part(_read_dataset(str(path.absolute()), name, split, config))
    elif os.path.isdir(path):
        folder, sheet = (path / config, "") if os.path.isdir(path / config) else (path, config)
        for file in _find_files(folder, split, notes):
            yield open_file(file, sheet, str(file.relative_to(path)))
    elif HUB_NAME.fullmatch(name) and not get_format(path):
        yield Part(_read_dataset(name, f"hub dataset {name!r}", split, config))
    else:
        raise DataError(f"{name}: no such file or folder, and not a hub name owner/name")


def is_dataset_folder(folder: Path, ignore: str = "") -> bool:
    """Return whether a folder holds data for `read_table`, other than the file `ignore`."""
    tables = {os.path.realpath(folder / file) for file in list_data_files(folder)}
    tables.discard(os.path.realpath(os.path.expanduser(ignore)))
    return bool(tables) or _is_saved_dataset(folder) or _needs_builder(folder)


def _is_saved_dataset(folder: Path) -> bool:
    """Recognize the output of `save_to_disk`."""
    if os.path.isfile(folder / "state.json"):
        return any(folder.glob("*.arrow"))
    return os.path.isfile(folder / "dataset_dict.json")


def _needs_builder(folder: Path) -> bool:
    """Recognize a folder for `datasets.load_dataset`: its card lists the splits, or it holds only archives."""
    if not os.path.isdir(folder):
        return False
    card = folder / "README.md"
    if os.path.isfile(card) and re.search(rb"(?m)^configs:", card.read_bytes()):
        return True
    files = [file for depth in ("*", "*/*") for file in folder.glob(depth)]
    archives = (".arrow", ".zst", ".bz2", ".xz", ".zip")
    return any(file.suffix in archives for file in files) and not any(map(get_format, files))


def list_data_files(folder: Path) -> list[Path]:
    """Return the sorted relative paths of table files up to three levels deep, except .txt, metadata and hidden."""
    paths = (file.relative_to(folder) for depth in ("*", "*/*", "*/*/*") for file in folder.glob(depth))
    return sorted(
        path
        for path in paths
        if get_format(path)
        and path.suffix.lower() != ".txt"
        and path.name not in _METADATA_FILES
        and not any(part.startswith((".", "~$", "__")) for part in path.parts)
        and os.path.isfile(folder / path)
    )


def _find_files(folder: Path, split: str, notes: list[str]) -> list[Path]:
    """Return the files of a split, or all data files for `train` or `test` if no path names a split.

    Raises `DataError` if there are none, or if the split exists in several formats.
    """
    files = list_data_files(folder)

    def select(*words: str) -> list[Path]:
        """Return the files whose path, without its suffix, contains one of `words` as a whole word in any case."""
        pattern = re.compile(rf"(?<![a-z])({'|'.join(map(re.escape, words))})(?![a-z])", re.IGNORECASE)
        return [file for file in files if pattern.search(str(file.with_suffix("")))]

    exact = re.compile(rf"{re.escape(split)}(-\d+-of-\d+)?\.\w+(\.gz)?")
    matching = select(split) or select(*_SPLIT_WORDS.get(split, (split,)))
    chosen = [file for file in files if exact.fullmatch(str(file))] or matching
    splits = [name for name, words in _SPLIT_WORDS.items() if select(*words)]
    if not chosen and not splits and split in ("train", "test"):
        chosen = files
    if not chosen:
        fix = (
            f"name another split or one of its files: {list_names(files)}"
            if files
            else "it has no data files"
        )
        raise DataError(f"folder {folder}: no {split}.jsonl, {split}.csv or similar file; {fix}")
    stems = {Path(str(file).removesuffix(".gz")).with_suffix("") for file in chosen}
    if len(stems) < len(chosen) or (matching and len(set(map(get_format, chosen))) > 1):
        raise DataError(
            f"folder {folder}: split {split!r} is ambiguous: {', '.join(map(str, chosen[:20]))}; name one file"
        )
    if len(chosen) > 1 or len(matching) > 1:
        notes.append(f"{folder.name}: read {list_names(chosen)}")
    return [folder / file for file in chosen]


def _read_dataset(source: Any, name: str, split: str, config: str) -> Records:
    """Return the numbered rows of a split through `datasets`. Raises `DataError`, which calls the source `name`.

    `source` is a string for `load_dataset`, a `Path` for `load_from_disk`, a `Dataset` or a `DatasetDict`.
    """
    import datasets

    if config and not isinstance(source, str):
        raise DataError(f"{name}: has no configuration {config!r}; remove `config`")
    try:
        if isinstance(source, str):
            source = datasets.load_dataset(source, config or None, split=split, trust_remote_code=False)
        elif isinstance(source, Path):
            source = datasets.load_from_disk(str(source))
    except Exception as error:  # the library passes on the errors of its HTTP client and of every parser
        raise DataError(
            f"{name}, split {split!r}: {error} (check the name or path, `config` and `split`)"
        ) from error
    if isinstance(source, datasets.DatasetDict):
        if split not in source:
            raise DataError(f"{name}: no split {split!r}; set `split` to one of {list_names(source)}")
        source = source[split]
    if not isinstance(source, datasets.Dataset):
        raise DataError(f"data must be a path, a hub name or a datasets.Dataset, got {type(source).__name__}")
    return read_batches(source.with_format("arrow").iter(BATCH_ROWS), source.features.to_dict())
