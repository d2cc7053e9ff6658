"""The console in a real browser, by keyboard, at both sizes; and what must never run in it."""

from __future__ import annotations

from contextlib import closing
from importlib.resources import files
from typing import TYPE_CHECKING

import httpx
import pytest
from answered import answered
from browsing import PATIENCE, needs_browser

from symphony_fl.gateways.console.judging import RATIONALES
from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.judging import prompt_of
from symphony_fl.gateways.views import view_of
from symphony_fl.learning.feedback.contents import Annotation, Demonstration
from symphony_fl.learning.feedback.store import FILE, FeedbackStore

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

playwright = pytest.importorskip("playwright.sync_api")
ROLES = ["requester", "reward", "partner"]
SCRIPT = "reverse <img src=x onerror=document.title='taken'> abc"
# An observer runs before any timer, so the answer precedes every delayed activation of its form.
ANSWER_AT_ONCE = """
new MutationObserver((changes, observer) => {
    const field = document.querySelector("article input[name=answer]");
    if (field) {
        observer.disconnect();
        field.value = "abc";
        field.form.requestSubmit();
    }
}).observe(document.body, {childList: true, subtree: true})
"""


def _signed_in(browser: Browser, served: str, parts: Parts, width: int = 1280) -> Page:
    context = browser.new_context(viewport={"width": width, "height": 850}, bypass_csp=width < 500)
    context.set_default_timeout(PATIENCE)
    page = context.new_page()
    page.goto(served)
    page.wait_for_selector("#token:focus")  # a busy browser focuses it after the page has loaded
    page.keyboard.type(parts.access.issue(parts.access.did, ROLES))
    page.keyboard.press("Enter")
    page.wait_for_url(f"{served}/")
    return page


@pytest.mark.integration
@needs_browser
def test_ask_score_and_compare_by_keyboard_alone(browser: Browser, served: str, parts: Parts) -> None:
    page = _signed_in(browser, served, parts)
    page.focus("#text")
    page.keyboard.type("reverse it")
    page.keyboard.press("Tab")
    page.keyboard.type("2")  # agents per step
    page.keyboard.press("Tab")
    page.keyboard.press("Space")  # consent
    page.keyboard.press("Enter")
    page.focus("article input[name=answer]")
    page.keyboard.type("abc")
    page.keyboard.press("Enter")
    page.wait_for_selector("article .completed")
    page.goto(f"{served}/score")
    page.keyboard.press("5")
    page.keyboard.press("Enter")
    assert "Saved" in page.inner_text("[role=status]")
    pair = parts.judging.next_pair(parts.access.did)
    page.goto(f"{served}/compare")
    if pair is not None:  # the two agents have answered differently
        page.keyboard.press("2")
        page.keyboard.press("Enter")
        page.wait_for_selector("[role=status]")
        assert parts.judging.next_pair(parts.access.did) is None


@pytest.mark.integration
@needs_browser
def test_answer_submitted_as_its_form_appears_is_kept(browser: Browser, served: str, parts: Parts) -> None:
    page = _signed_in(browser, served, parts)
    page.evaluate(ANSWER_AT_ONCE)
    page.fill("#text", "reverse it")
    with page.expect_request(lambda request: "answer=abc" in (request.post_data or request.url)) as sent:
        page.click("form.card button")
    assert sent.value.method == "POST"
    playwright.expect(page.locator("article .completed")).to_be_visible()


@pytest.mark.integration
@needs_browser
def test_markup_in_requests_stays_text(browser: Browser, served: str, parts: Parts) -> None:
    page = _signed_in(browser, served, parts)
    page.fill("#text", SCRIPT)
    page.click("form.card button")
    page.wait_for_selector("article")
    page.reload()
    assert SCRIPT in page.inner_text("article h3") and page.title() == "Ask · Symphony-FL"
    assert page.locator("article img").count() == 0


@pytest.mark.integration
@needs_browser
def test_markup_in_answers_stays_text_on_every_page(browser: Browser, served: str, parts: Parts) -> None:
    """An agent may answer anything, and its words come before judges."""
    answered(parts, 1, (SCRIPT, "<script>document.title='taken'</script>"))
    page = _signed_in(browser, served, parts)
    for path, place in (("/", "article .answer"), ("/score", "form .answer"), ("/compare", ".pair")):
        page.goto(served + path)
        assert "document.title=" in page.inner_text(place) or "document.title=" in page.inner_text(".asked")
        assert "taken" not in page.title() and page.locator("main img, main script").count() == 0


@pytest.mark.integration
@needs_browser
def test_an_expert_takes_a_template_by_keyboard(browser: Browser, served: str, parts: Parts) -> None:
    answered(parts, 1, ("cba", "abc"))
    page = _signed_in(browser, served, parts)
    page.goto(f"{served}/compare")
    page.keyboard.press("1")
    page.keyboard.press("Tab")
    page.keyboard.press("ArrowDown")
    assert page.input_value("#rationale") == RATIONALES[0]
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    page.wait_for_selector("[role=status]")
    assert parts.judging.next_pair(parts.access.did) is None


@pytest.mark.integration
@needs_browser
def test_an_answer_is_corrected_and_its_errors_named_by_tab_and_enter(
    browser: Browser, served: str, parts: Parts
) -> None:
    entry = answered(parts, 1, ("abc", "bca"))
    page = _signed_in(browser, served, parts)
    _tab_to(page, ".worth summary")
    page.keyboard.press("Enter")
    _tab_to(page, "textarea[name=correction]")
    page.keyboard.type("cba")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    page.wait_for_selector(".worth .thanks")
    page.goto(f"{served}/score")
    page.keyboard.press("2")
    _tab_to(page, "#error")
    page.keyboard.type("It is not reversed.")
    _tab_to(page, "input[name=hallucination]")
    page.keyboard.press("Space")
    page.keyboard.press("Enter")
    page.wait_for_selector("[role=status]")
    kept = []
    for agent in parts.run.agents:
        with closing(FeedbackStore(agent.home / FILE)) as store:
            kept += [record.content for record in store]
    prompt = prompt_of(entry.request, view_of(entry).steps[0])
    assert Demonstration(prompt, "cba") in kept
    assert Annotation(prompt, "bca", ("It is not reversed.",), True) in kept


def _tab_to(page: Page, selector: str) -> None:
    for _ in range(40):
        page.keyboard.press("Tab")
        if page.evaluate("wanted => document.activeElement.matches(wanted)", selector):
            return
    raise AssertionError(f"Tab does not reach {selector}")


@pytest.mark.integration
@needs_browser
def test_pages_are_accessible_and_fit_a_phone(browser: Browser, served: str, parts: Parts) -> None:
    axe = pytest.importorskip("axe_core_python")
    answered(parts, 1, ("cba", "abc"))
    page = _signed_in(browser, served, parts, width=390)
    page.fill("#text", "sort dbca, then reverse it, then reverse that")
    page.click("form.card button")
    playwright.expect(page.locator("article .completed")).to_have_count(2)
    for path in ("/", "/score", "/compare", "/network", "/impact", "/login"):
        page.goto(served + path)
        page.evaluate((files(axe) / "axe.min.js").read_text(encoding="utf-8"))
        found = page.evaluate("axe.run().then(found => found.violations.map(one => one.id))")
        assert found == [], path
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), path


def test_other_sites_can_neither_send_forms_nor_read_pages(served: str, parts: Parts) -> None:
    token = parts.access.issue(parts.access.did, ROLES)
    with httpx.Client(base_url=served, cookies={"symphony": parts.access.open_session(token)}) as client:
        form = {"text": "reverse abc"}
        assert (
            client.post("/ask", data=form, headers={"Origin": "https://elsewhere.example"}).status_code == 403
        )
        page = client.post("/ask", data=form, headers={"Origin": served})
        assert page.status_code == 200 and "default-src 'none'" in page.headers["content-security-policy"]
    answer = httpx.post(f"{served}/login", data={"token": token})
    assert {"HttpOnly", "SameSite=strict"} <= set(answer.headers["set-cookie"].split("; "))
    assert httpx.get(served).headers["location"] == "/login"
    session = parts.access.open_session(parts.access.issue(parts.access.did, ["core"]))
    assert httpx.get(served, cookies={"symphony": session}).status_code == 403
