"""Document readers, chunking and cloze questions, on model-written text."""

import json
import os

import pytest
from matplotlib.figure import Figure
from pypdf import PdfWriter

from symphony_fl.data.errors import DataError
from symphony_fl.data.examples import load_examples
from symphony_fl.sources.documents import corpus as documents
from symphony_fl.sources.documents import formats as document_formats
from symphony_fl.sources.documents.cloze import make_questions
from symphony_fl.sources.documents.corpus import holds_documents, read_documents
from symphony_fl.sources.documents.passages import MAX_PASSAGE, OverlapIndex, split_passages
from symphony_fl.sources.documents.questions import read_questions

FIRST, SECOND = "The café opened in 1998.", "Mara & Ben run it."


def read_texts(source, **options):
    return {name: one.paragraphs for name, one in read_documents(str(source), **options).documents.items()}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("a.TXT", f"The café\r\nopened\xa0in 1998.\r\n \r\n\x1b[32m{SECOND}\0"),
        ("a.md", f"---\ntitle: x\n---\nThe **café** [opened](b.md) in 1998.\n```\ncode\n```\n- {SECOND}\n"),
        (
            "a.html",
            "<nav>Home</nav><script>x</script><p>The c<b>afé</b>\n\nopened<br>in 1998.<p>Mara &amp; Ben run it.",
        ),
        ("a.htm", f"<!DOCTYPE html><title>x</title><!-- x -->{FIRST}<div>{SECOND}</div>"),
    ],
)
def test_formats_and_encodings_give_the_same_prose(tmp_path, name, content, encoding):
    (tmp_path / "x/y/z").mkdir(parents=True)
    (tmp_path / "x/y/z" / name).write_bytes(content.encode(encoding))
    assert read_texts(tmp_path) == {f"x/y/z/{name}": [FIRST, SECOND]}


def test_html_uses_its_declared_encoding(tmp_path):
    (tmp_path / "a.html").write_bytes('<meta charset="iso-8859-2"><p>Łódź'.encode("iso-8859-2"))
    assert read_texts(tmp_path) == {"a.html": ["Łódź"]}


def test_pdfs_are_read_and_unusable_files_are_reported(tmp_path):
    figure = Figure()
    figure.text(0.1, 0.5, "The mill was re-\nbuilt in 1998.")
    figure.savefig(tmp_path / "good.pdf")
    Figure().savefig(tmp_path / "scan.pdf")
    writer = PdfWriter(clone_from=tmp_path / "good.pdf")
    writer.encrypt("secret")
    writer.write(tmp_path / "locked.pdf")
    for name, content in {
        "cut.pdf": b"%PDF-1.4",
        "empty.md": b"",
        "a.docx": b"x",
        "windows.txt": FIRST.encode("cp1252"),
        "windows.html": f'<meta charset="utf-8">{FIRST}'.encode("cp1252"),
        "bin.txt": bytes(range(99)),
    }.items():
        (tmp_path / name).write_bytes(content)
    (tmp_path / ".hidden.txt").write_text(SECOND)
    (tmp_path / "loop").symlink_to(tmp_path)
    os.mkfifo(tmp_path / "pipe.txt")
    assert read_texts(tmp_path) == {"good.pdf": ["The mill was rebuilt in 1998."]}
    report = "\n".join(read_documents(str(tmp_path)).report())
    for expected in (
        "scan.pdf: no text; scanned pages need OCR",
        "locked.pdf: protected by a password",
        "cut.pdf: not readable as PDF",
        "empty.md: no text",
        "a.docx: unsupported file type",
        "bin.txt: binary data",
        "windows.txt: binary data, or text that is not UTF-8",
        "windows.html: binary data, or text that is not UTF-8",
        "loop: a linked",
        "pipe.txt: not a regular file",
    ):
        assert expected in report


def test_size_limits(tmp_path, monkeypatch):
    (tmp_path / "a.txt").write_text(SECOND)
    with (tmp_path / "big.txt").open("wb") as file:
        file.truncate(document_formats.MAX_TEXT_BYTES + 1)
    assert read_documents(str(tmp_path)).report() == [
        "Skipped big.txt: larger than the limit of 10 MiB; split it"
    ]
    for limit, unit in (("MAX_CHARACTERS", "characters"), ("MAX_FILES", "files")):
        monkeypatch.setattr(documents, limit, 1)
        with pytest.raises(DataError, match=f"limit of 1 {unit}"):
            read_documents(str(tmp_path))


def test_a_text_column_is_grouped_by_title(tmp_path):
    (tmp_path / "a.csv").write_text("Title,story\nA,one\nB,two\nA,three\nC,\n")
    assert read_texts(tmp_path, column="story") == {"A": ["one", "three"], "B": ["two"]}
    with pytest.raises(DataError, match="'story'; name the text column"):
        read_texts(tmp_path)


def test_tables_take_precedence_over_documents(tmp_path):
    (tmp_path / "notes.txt").touch()
    assert holds_documents(str(tmp_path)) and not holds_documents(str(tmp_path / "notes.txt"))
    (tmp_path / "rows.csv").touch()
    assert not holds_documents(str(tmp_path))
    assert holds_documents(str(tmp_path), test=str(tmp_path / "rows.csv"))


def test_squad_and_tables_give_the_same_questions(tmp_path):
    entries = [{"question": "Who?", "answers": [{"text": "Mara"}]}, {"question": "Why?", "answers": []}]
    rows = [{"context": SECOND, "question": "Who?", "answers": {"text": texts}} for texts in (["Mara"], [])]
    for name, content in {
        "a.json": json.dumps({"data": [{"paragraphs": [{"context": SECOND, "qas": entries}]}]}),
        "a.jsonl": "\n".join(map(json.dumps, rows)),
        "a.csv": f"Passage;Question;Answer\n{SECOND};Who?;Mara\n;Why?;Ben\n",
    }.items():
        (tmp_path / name).write_text(content)
        examples = load_examples(read_questions(str(tmp_path / name)), template="{context} {question}")
        assert [(one.prompt, one.answers) for one in examples] == [(f"{SECOND} Who?", ("Mara",))]
        assert len(examples.skipped) == 1


def test_passages_hold_whole_sentences_of_one_paragraph():
    third = "Dr. Quill paid 3.5 million."
    paragraphs = [f"{FIRST} {SECOND} {third}", FIRST]
    assert list(split_passages(paragraphs, 10)) == [[FIRST, SECOND], [third], [FIRST]]
    assert list(split_passages(paragraphs, 1)) == [[FIRST], [SECOND], [third], [FIRST]]
    parts = [" ".join(passage) for passage in split_passages(["word " * 1000], 60)]
    assert max(map(len, parts)) <= MAX_PASSAGE and " ".join(parts).split() == ["word"] * 1000


def test_overlap_ignores_case_spacing_and_passage_boundaries():
    words = " ".join(f"w{n}" for n in range(13))
    index = OverlapIndex([f"Yes. {FIRST} {SECOND}", f"Before {words}"])
    assert index.overlaps("It rained. THE CAFÉ\nopened in 1998!") and index.overlaps(f"{words} after")
    assert not index.overlaps("Yes. The café opened in 2001.")


def test_cloze_questions_fit_their_spans():
    assert {
        span.text: question for question, span in make_questions("Mara Quill paid $3 million on 4 May 1998.")
    } == {
        "Mara Quill": "Who paid $3 million on 4 May 1998?",
        "$3 million": "Mara Quill paid how much on 4 May 1998?",
        "4 May 1998": "Mara Quill paid $3 million when?",
    }
    assert not list(make_questions("It was in Bern that Bern was."))
