"""Files as people save them give the same rows, or an error that names the cause."""

from __future__ import annotations

import datetime
import gzip
import json
import subprocess
import sys
import tempfile
import tracemalloc
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.data.examples import load_examples
from symphony_fl.data.formats import FORMATS, read_records
from symphony_fl.data.tables import DataError, read_table
from symphony_fl.data.text_files import MAX_BYTES, MAX_LINE

ROWS = [{"text": "Café, please", "label": "007"}, {"text": 'Say "no"\ntwice', "label": "NA"}]
CSV = 'text,label\n"Café, please",007\n"Say ""no""\ntwice",NA\n'
SEMICOLONS = 'text;label\nCafé, please;007\n"Say ""no""\ntwice";NA\n'
JSONL = "".join(json.dumps(row) + "\n" for row in ROWS)
FILES = {
    "plain.csv": CSV,
    "UPPER.CSV": CSV,
    "semicolons.csv": SEMICOLONS,
    "declared.csv": "sep=;\n" + SEMICOLONS,
    "tabs.tsv": SEMICOLONS.replace(";", "\t"),
    "unicode.txt": SEMICOLONS.replace(";", "\t").encode("utf-16"),
    "no_bom.csv": CSV.encode("utf-16-le"),
    "bom.csv": CSV.encode("utf-8-sig"),
    "windows.csv": CSV.replace("\n", "\r\n").encode(),
    "title.csv": "Tickets\nExported,Monday\n,\n" + CSV + "\n,\n",
    "padded.csv": CSV.replace('",', '" , ').replace("Say ", "Say\xa0"),
    "trailing.csv": CSV.replace("label", "label,").replace("007", "007,,"),
    "rows.csv.gz": gzip.compress(CSV.encode()),
    "rows.jsonl": JSONL,
    "rows.jsonl.gz": gzip.compress(JSONL.encode()),
    "lines.json": JSONL,
    "powershell.jsonl": JSONL.encode("utf-16"),
    "bom.json": json.dumps(ROWS).encode("utf-8-sig"),
    "no_suffix": json.dumps(ROWS, indent=1),
    "list.json": json.dumps(ROWS),
    "list.jsonl": json.dumps(ROWS, indent=1),
    "indented.jsonl": "\n".join(json.dumps(row, indent=1) for row in ROWS),
    "wrapped.json": json.dumps({"version": 1, "data": ROWS}),
    "splits.json": json.dumps({"test": ROWS[:1], "train": ROWS}),
    "columns.json": json.dumps({key: [row[key] for row in ROWS] for key in ROWS[0]}),
    "pandas.json": json.dumps({key: dict(enumerate(row[key] for row in ROWS)) for key in ROWS[0]}),
}


def write(file: Path, content: str | bytes) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    return file


@pytest.mark.parametrize("name", FILES)
def test_every_layout_gives_the_same_rows(name: str, tmp_path: Path) -> None:
    table = read_table(write(tmp_path / name, FILES[name]))
    assert list(table) == ROWS and not table.skipped


@pytest.mark.parametrize(
    ("encoding", "text"),
    [
        ("cp1252", "Größe stimmt nicht"),
        ("cp932", "荷物がまだ届いていません。返金をお願いします。"),
    ],
)
@pytest.mark.parametrize(
    ("name", "head", "row"),
    [
        ("a.csv", "text,label\n", "%s,a\n"),
        ("a.csv.gz", "\ufefftext,label\n", "%s,a\n"),
        ("a.jsonl", "\n", '{"text": "%s"}\n'),
        ("a.json", "[\n", '{"text": "%s"},\n'),
    ],
)
@pytest.mark.parametrize("rows_above", [0, 2_000])
def test_a_code_page_is_rejected_with_its_line(encoding, text, name, head, row, rows_above, tmp_path) -> None:
    content = (head + row % ("é" * 600) * rows_above).encode() + (row % text).encode(encoding)
    file = write(tmp_path / name, gzip.compress(content, 1) if name.endswith(".gz") else content)
    with pytest.raises(DataError, match=f"{name}, line {rows_above + 2}: .*save the file as UTF-8"):
        read_table(file)


@pytest.mark.parametrize(
    ("name", "content", "kept", "skipped"),
    [
        ("a.csv", 'text,label\na,1\n\nb,c,2\n"d" e,3\ntext,label\nf,4\n', [2, 7], [4, 5, 6]),
        ("a.csv", 'prompt\na; b\n"c, d"\ne; f\n', [2, 3, 4], []),
        ("a.csv", "text,kind,next\na,question,answer\n", [2], []),
        ("a.csv", "Umfrage\n\nFrage;Antwort\na, b;c\nd;e\n", [4, 5], []),
        ("a.tsv", 'text\tlabel\n"open\t1\n"b" c\t2\n', [2, 3], []),
        ("a.jsonl", '{"a": 1}\n\n{broken\nnull\n{"a": "\\ud800"}\n{"a": "x"}', [1, 6], [3, 4, 5]),
    ],
)
def test_rows_keep_their_numbers(name, content, kept, skipped, tmp_path: Path) -> None:
    table = read_table(write(tmp_path / name, content))
    assert list(table.numbers) == kept and [number for number, _ in table.skipped] == skipped


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("a.csv", 'text,label\n"open,1\nb,2\n', "line 2: unbalanced quotation mark"),
        ("a.csv", "text,text\na,b\n", "header repeats 'text'"),
        ("a.csv", b"PK\x03\x04", "is a workbook"),
        ("a.csv.gz", gzip.compress(CSV.encode(), mtime=0)[:-9], "not readable as CSV"),
        ("a.json", '[{"a": 1},]', "line 1 .* trailing commas"),
        ("a.json", '[\n{"a": 1}\n{"b": 2}]', "Expecting ',' or ']': line 3"),
        ("a.json", '[\n{"a": 1},\n{"b"', "line 3 .* truncated file"),
        ("a.json", '[{"a": 1}]\n[{"a": 2}]', "Extra data: line 2"),
        ("a.xlsx", CSV, "not readable as XLSX"),
        ("a.xls", "", "unsupported file type; save it as"),
    ],
)
def test_an_unreadable_file_is_named(name, content, message, tmp_path: Path) -> None:
    with pytest.raises(DataError, match=f"{name}.*{message}"):
        read_table(write(tmp_path / name, content))


def test_missing_sources_and_idle_options_are_errors(tmp_path: Path) -> None:
    with pytest.raises(DataError, match="no such file"):
        read_table("data/missing.csv")
    with pytest.raises(DataError, match="remove `config`"):
        read_table(write(tmp_path / "a.csv", CSV), config="main")


def test_size_limits(tmp_path: Path) -> None:
    with (tmp_path / "sparse.csv").open("wb") as file:
        file.truncate(MAX_BYTES + 1)
    with pytest.raises(DataError, match="limit of 4 GiB"):
        read_table(tmp_path / "sparse.csv")
    with pytest.raises(DataError, match="line 1: longer than"):
        read_table(write(tmp_path / "a.jsonl.gz", gzip.compress(b"a" * (MAX_LINE + 1), 1)))


@pytest.mark.parametrize(
    ("name", "start"), [("a.csv.gz", b"text"), ("a.jsonl.gz", b"{}"), ("a.json.gz", b"[")]
)
def test_the_size_limit_applies_after_decompression(name, start, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("symphony_fl.data.text_files.MAX_BYTES", 2**20)
    with pytest.raises(DataError, match="larger than the limit"):
        read_table(write(tmp_path / name, gzip.compress(start + (b" " * 4095 + b"\n") * 600)))


@given(
    st.lists(
        st.text(max_size=5) | st.floats(allow_nan=False) | st.lists(st.booleans(), max_size=2), max_size=6
    ),
    st.sampled_from([None, 0, 3]),
    st.integers(2, 9),
)
def test_an_array_is_the_same_through_any_window(
    values: list[object], indent: int | None, window: int
) -> None:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr("symphony_fl.data.formats._CHUNK", window)
        file = write(Path(folder) / "a.json", " " + json.dumps(values, indent=indent, ensure_ascii=False))
        assert list(read_records(file, [])) == list(enumerate(values, start=1))


def test_an_array_is_read_in_bounded_memory(tmp_path: Path) -> None:
    file = write(tmp_path / "a.json", json.dumps([{"text": "a" * 10_000}] * 2_000, indent=1))
    tracemalloc.start()
    try:
        assert sum(1 for _ in read_records(file, [])) == 2_000
        assert tracemalloc.get_traced_memory()[1] < file.stat().st_size / 2
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("title", ["Inbox\nMarch\n\n", "# Exported: today\n", "sep=;\n", "```csv\n", ""])
def test_a_title_above_a_single_column_is_skipped(tmp_path: Path, title: str) -> None:
    (file := tmp_path / "a.csv").write_text(f"{title}text\nlate\n\nquestion\n")
    assert list(read_table(file)) == [{"text": "late"}, {"text": "question"}]


def test_workbook(tmp_path: Path) -> None:
    import openpyxl

    book, file = openpyxl.Workbook(), tmp_path / "a.xlsx"
    cells = ["007", 3.0, 0.1 + 0.2, datetime.date(2024, 2, 1), 0.25, 7, "#N/A"]
    for row in [["Title"], [], ["text", "label"], *(["a", cell] for cell in cells)]:
        book.active.append(row)
    book.active["B8"].number_format, book.active["B9"].number_format = "0%", "000"
    other = book.create_sheet("More")
    book.save(file)
    table = read_table(file)
    assert [row["label"] for row in table] == ["007", "3", "0.3", "2024-02-01", "25%", "007", ""]
    assert table.numbers[0] == 4
    other.append(["text"])
    other.append(["b"])
    book.save(file)
    with pytest.raises(DataError, match="set `config` to one of 'Sheet', 'More'"):
        read_table(file)
    assert list(read_table(file, config="more")) == [{"text": "b"}]


def test_class_labels_become_names(tmp_path: Path) -> None:
    import datasets

    features = datasets.Features(
        text=datasets.Value("string"), label=datasets.ClassLabel(names=["no", "yes"])
    )
    dataset = datasets.Dataset.from_dict({"text": ["a", "b", "c"], "label": [-1, 0, 1]}, features).select(
        [2, 1, 0]
    )
    dataset.to_parquet(tmp_path / "a.parquet")
    datasets.DatasetDict(train=dataset).save_to_disk(tmp_path / "saved")
    for source in (dataset, tmp_path / "a.parquet", tmp_path / "saved"):
        assert [row["label"] for row in read_table(source)] == ["yes", "no", None]
    with pytest.raises(DataError, match="set `split` to one of 'train'"):
        read_table(tmp_path / "saved", split="test")


def test_a_dataset_repository_has_configurations_and_splits(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("datasets.config.HF_DATASETS_CACHE", tmp_path / "cache")
    monkeypatch.setattr("datasets.config.HF_HUB_OFFLINE", True)
    configs = [
        {"config_name": name, "data_files": [{"split": "test", "path": f"{name}.jsonl"}]} for name in "ab"
    ]
    repository = write(
        tmp_path / "repository/README.md", f"---\nconfigs: {json.dumps(configs)}\n---\n"
    ).parent
    write(repository / "a.jsonl", JSONL * 2)
    write(repository / "b.jsonl", JSONL)
    assert list(read_table(repository, config="b", split="test")) == ROWS
    with pytest.raises(DataError, match="`config`"):
        read_table(repository, split="test")


def test_a_folder_never_mixes_splits(tmp_path: Path) -> None:
    write(tmp_path / "latest.csv", CSV)
    write(tmp_path / "march.csv", CSV + "a,b,c\n")
    table = read_table(tmp_path)
    assert list(table) == ROWS * 2 and table.locate(table.skipped[0][0]) == "march.csv, row 4"
    write(tmp_path / "test.csv", CSV)
    with pytest.raises(DataError, match="no train.jsonl"):
        read_table(tmp_path)
    write(tmp_path / "data/Tickets_Train.jsonl", JSONL)
    assert read_table(tmp_path).files == ["data/Tickets_Train.jsonl"]
    assert read_table(tmp_path, split="test").files == ["test.csv"]


@given(
    st.sampled_from(list(FILES)), st.sampled_from(["", *FORMATS]), st.integers(0, 80), st.binary(max_size=6)
)
def test_corrupt_files_load_or_raise_a_data_error(name: str, suffix: str, start: int, noise: bytes) -> None:
    with tempfile.TemporaryDirectory() as folder:
        file = write(Path(folder) / (name + suffix), FILES[name])
        content = file.read_bytes()
        try:
            examples = load_examples(write(file, content[:start] + noise + content[start + 2 :]))
        except DataError as error:
            assert name in str(error)
        else:
            assert all(example.prompt and example.answers for example in examples)


def test_reading_text_files_imports_nothing_heavy(tmp_path: Path) -> None:
    code = (
        "import sys; from symphony_fl.data import examples, partitions; examples.load_examples(sys.argv[1]); "
        "assert not {'torch', 'datasets', 'pandas', 'pyarrow'} & set(sys.modules)"
    )
    subprocess.run([sys.executable, "-c", code, write(tmp_path / "a.csv", CSV)], check=True)
