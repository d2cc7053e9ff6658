"""Extraction of paragraphs from text, Markdown, HTML and PDF files. Links and scripts are never followed or run."""

from __future__ import annotations

import json
import logging
import re
import unicodedata
import warnings
from pathlib import Path

from symphony_fl.data.errors import DataError
from symphony_fl.data.text_files import open_binary

DOCUMENT_FORMATS = {
    **dict.fromkeys((".txt", ".text"), "text"),
    **dict.fromkeys((".md", ".markdown"), "Markdown"),
    **dict.fromkeys((".html", ".htm", ".xhtml"), "HTML"),
    ".pdf": "PDF",
}
MAX_TEXT_BYTES = 10 * 2**20
MAX_PDF_BYTES = 100 * 2**20
MAX_PDF_PAGES = 2000

_NOT_PROSE = (
    "title,script,style,template,noscript,nav,footer,svg,pre,button,select,[hidden],[role=navigation]"
)
_BLOCKS = frozenset(
    "p div li dt dd tr h1 h2 h3 h4 h5 h6 blockquote section article main header aside caption figcaption".split()
)
_FRONT_MATTER = re.compile(r"\A\s*(---|\+\+\+)[ \t]*\n[\w-]+ ?[:=].*?\n\1[ \t]*\n", re.DOTALL)
_PARAGRAPH_BREAK = re.compile(r"\n[^\S\n]*\n|\u2029|(?:\A|\n)[ \t]*[-*\u2022][ \t]")
_INVISIBLE = re.compile(r"\x1b\[[\d;]*m|[\x00-\x08\x0e-\x1b\x7f\xad\u200b\ufeff]")


def get_document_format(file: Path) -> str | None:
    """Return the document format that a file's name stands for, if any."""
    return DOCUMENT_FORMATS.get(file.suffix.lower())


def read_paragraphs(file: Path, notes: list[str]) -> list[str]:
    """Return a document's paragraphs, and append omissions to `notes`.

    Raises
    ------
    DataError
        The file is unsupported, unreadable, empty or too large. The message is the reason, without the file's name.
    """
    kind = get_document_format(file)
    if kind is None:
        raise DataError("unsupported file type; save it as .txt, .md, .html or .pdf")
    limit = MAX_PDF_BYTES if kind == "PDF" else MAX_TEXT_BYTES
    try:
        if not file.is_file():
            raise DataError("not a regular file")
        if file.stat().st_size > limit:
            raise DataError(f"larger than the limit of {limit // 2**20} MiB; split it")
        text = _read_pdf(file, notes) if kind == "PDF" else _read_text(file, kind)
        if kind == "Markdown":
            from markdown_it import MarkdownIt

            text = MarkdownIt().enable("table").render(_FRONT_MATTER.sub("", text))
        paragraphs = split_paragraphs(_extract_html(text) if kind in ("Markdown", "HTML") else text)
    except DataError:
        raise
    except Exception as error:  # the parsers raise many built-in types on corrupt files
        raise DataError(
            f"not readable as {kind}: {getattr(error, 'strerror', None) or error!s:.100}"
        ) from None
    if not paragraphs:
        raise DataError("no text; scanned pages need OCR first" if kind == "PDF" else "no text")
    return paragraphs


def split_paragraphs(text: str) -> list[str]:
    """Split at blank lines and bullets, and normalize white space."""
    text = unicodedata.normalize("NFC", _INVISIBLE.sub("", text))
    return [paragraph for part in _PARAGRAPH_BREAK.split(text) if (paragraph := " ".join(part.split()))]


def _read_text(file: Path, kind: str) -> str:
    """Decode a text file and remove invisible characters.

    Raises `DataError` if the content is binary, in an undeclared code page or of another format than `kind`.
    """
    with open_binary(file) as binary:
        content = binary.read(MAX_TEXT_BYTES + 1)
    if len(content) > MAX_TEXT_BYTES or content.startswith(
        (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"%PDF-", b"{\\rtf")
    ):
        raise DataError(f"not {kind}, despite its name; save it as plain text")
    try:
        text = content.decode(json.detect_encoding(content))
    except UnicodeDecodeError:
        if kind != "HTML" or not (declared := _find_declared_code_page(content)):
            raise DataError("binary data, or text that is not UTF-8; save it as UTF-8") from None
        text = content.decode(declared)
    if len(re.findall(r"[\x00-\x08]", text.rstrip("\0"))) > 1 + len(text) // 100:
        raise DataError("binary data instead of text")
    return _INVISIBLE.sub("", re.sub(r"\r\n?", "\n", text))


def _find_declared_code_page(page: bytes) -> str | None:
    """Return the encoding that an HTML page declares, unless that is Unicode or ASCII."""
    from bs4.dammit import EncodingDetector

    declared = EncodingDetector.find_declared_encoding(page, is_html=True)
    if not declared or declared.startswith(("utf", "us-ascii")):
        return None
    return "cp1252" if declared == "iso-8859-1" else declared  # as browsers do


def _extract_html(markup: str) -> str:
    """Return the prose of a page, with a blank line between blocks."""
    from bs4 import BeautifulSoup, UnusualUsageWarning
    from bs4.element import NavigableString, Tag

    with warnings.catch_warnings(action="ignore", category=UnusualUsageWarning):
        page = BeautifulSoup(markup, "html.parser")
    omitted = set(map(id, page.select(_NOT_PROSE)))
    parts: list[str] = []
    pending: list[object] = [page]  # unclosed tags nest too deeply for recursion
    while pending:
        node = pending.pop()
        if isinstance(node, Tag) and id(node) not in omitted:
            gap = "\n\n" if node.name in _BLOCKS else {"td": " ", "th": " ", "br": "\n"}.get(node.name, "")
            pending += [gap, *reversed(node.contents), gap] if node.contents else [gap]
        elif type(node) is NavigableString:  # subclasses are comments and declarations
            parts.append(re.sub(r"\s+", " ", node))
        elif type(node) is str:
            parts.append(node)
    return "".join(parts)


def _read_pdf(file: Path, notes: list[str]) -> str:
    """Return a PDF's text without page numbers, ligatures and end-of-line hyphens; add blank pages to `notes`.

    Raises `DataError` if it needs a password or exceeds `MAX_PDF_PAGES`.
    """
    from pypdf import PdfReader

    logging.getLogger("pypdf").setLevel(logging.ERROR)  # its warnings about repairs name no file
    reader = PdfReader(file)
    if reader.is_encrypted and not reader.decrypt(""):
        raise DataError("protected by a password; save a copy without one")
    if len(reader.pages) > MAX_PDF_PAGES:
        raise DataError(f"longer than the limit of {MAX_PDF_PAGES:,} pages; split it")
    pages = [page.extract_text().strip() for page in reader.pages]
    if 0 < (blank := pages.count("")) < len(pages):
        notes.append(f"{file.name}: {blank} of {len(pages)} pages have no text; scanned pages need OCR first")
    text = "\n".join(re.sub(r"\A\d{1,4}\n|\n\d{1,4}\Z", "", page) for page in pages)  # page numbers
    text = re.sub("[\ufb00-\ufb06]", lambda ligature: unicodedata.normalize("NFKC", ligature[0]), text)
    return re.sub(r"(?<=[a-z])[-\xad]\n(?=[a-z])|[\ud800-\udfff]", "", text)
