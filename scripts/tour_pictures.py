"""The pictures of docs/requests.md: the console on a finished run, asked and judged in a real browser.

    python scripts/tour_pictures.py RUN [OUT]

RUN is a finished run of the recipe `society`, such as `make demo` leaves in build/demo, or one on the tools of
examples/home, for the picture of a conversation. It stays as it was. OUT is docs/images by default.
Needs Chromium and the extra `dev`.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from playwright.sync_api import expect, sync_playwright

if TYPE_CHECKING:
    from playwright.sync_api import Page

IMAGES = Path(__file__).resolve().parent.parent / "docs/images"
ASKED = ("reverse it", "what is 5 + 3?", "sort cadb, then reverse it", "rotate abcd")
RIGHT = {"what is 5 + 3?": "8", "rotate abcd": "bcda"}  # corrections of wrong answers
JUDGED = 3  # scores and comparisons that are given before the pictures of the last pages


def main() -> int:
    """Entry point."""
    out = Path(sys.argv[2]) if len(sys.argv) > 2 else IMAGES
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as started:
        run = Path(folder) / "run"
        shutil.copytree(sys.argv[1], run)
        with _gateway(run) as link:
            url = link.partition("/login")[0]
            browser = started.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
            page = browser.new_page(viewport={"width": 1120, "height": 700})
            page.goto(link)
            if page.url.endswith("/chat"):
                _chat(page, out)
            else:
                _tour(page, url, out)
            browser.close()
    return 0


def _chat(page: Page, out: Path) -> None:
    page.fill("#text", "dim the bedroom lights to 30 percent")
    page.get_by_role("button", name="Send").click()
    page.get_by_role("button", name="Run it").click(timeout=300_000)
    expect(page.locator(".result")).to_be_visible(timeout=300_000)
    page.fill("#text", "turn the TV down by 20 percent")
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_role("button", name="Run it")).to_be_visible(timeout=300_000)
    page.get_by_role("button", name="correct it").last.click()
    expect(page.get_by_label("The right tool")).to_be_visible()
    page.screenshot(path=out / "console_chat.png", full_page=True)


def _tour(page: Page, url: str, out: Path) -> None:
    for number, text in enumerate(ASKED, 1):
        page.fill("#text", text)
        page.select_option("select[name=answers]", "2")
        page.check("input[name=consent]")
        page.click("form.card button")
        expect(page.locator("article")).to_have_count(number, timeout=60_000)
        expect(page.locator("article .working")).to_have_count(0, timeout=60_000)
    for text, right in RIGHT.items():
        answers = page.locator("article", has_text=text).locator(".steps > li > ul > li", has_text="wrong")
        if answers.count():
            answers.first.get_by_text("correct it").click()
            answers.first.get_by_label("The right answer").fill(right)
            answers.first.get_by_role("button", name="Save").click()
            expect(answers.first.locator(".thanks")).to_be_visible()
    page.locator(".bids summary").nth(1).click()
    page.screenshot(path=out / "console_ask.png", full_page=True)
    for path, key in (("score", "4"), ("compare", "1")):
        page.goto(f"{url}/{path}")
        page.screenshot(path=out / f"console_{path}.png")
        for _ in range(JUDGED):
            if page.locator("main form").count():
                page.keyboard.press(key)
                page.keyboard.press("Enter")
                page.wait_for_timeout(500)
    for path in ("network", "impact"):
        page.goto(f"{url}/{path}")
        expect(page.locator(".corrections td", has_text="…")).to_have_count(0, timeout=60_000)
        page.screenshot(path=out / f"console_{path}.png", full_page=True)


@contextmanager
def _gateway(run: Path) -> Iterator[str]:
    """Start a gateway and yield its sign-in URL."""
    command = [sys.executable, "-m", "symphony_fl.cli.main", "gateway", "--run", str(run), "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield next(word for line in process.stdout for word in line.split() if "link=" in word)
        finally:
            process.terminate()


if __name__ == "__main__":
    sys.exit(main())
