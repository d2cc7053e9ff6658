"""The console as it is deployed: with TLS, PostgreSQL, the pretrained parser, and a skill without a verifier."""

import json
from contextlib import closing

import pytest
from answering_run import answering_run
from browsing import PATIENCE, ask, needs_browser, serve
from chat_models import save_chat_model
from postgres_server import start_postgres
from pretrained import encoder_or_skip

from symphony_fl.edge.keys import certificates
from symphony_fl.gateways.access import issue_personal_token
from symphony_fl.gateways.app import parts_of
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.skills import SKILLS

expect = pytest.importorskip("playwright.sync_api").expect
pytestmark = [pytest.mark.integration, needs_browser]


def test_a_correction_and_a_sign_out_survive_a_restart(browser, run, tmp_path):
    encoder_or_skip()
    _, *tls = certificates(tmp_path, ["127.0.0.1"])
    with start_postgres() as url, closing(browser.new_context(ignore_https_errors=True)) as context:
        database = url.replace("postgresql", "postgresql+psycopg", 1)
        context.set_default_timeout(PATIENCE)
        page = context.new_page()
        parts = parts_of(run, database, reader="model")
        link = f"/login?link={parts.access.link()}"
        with serve(parts, *tls) as address:
            page.goto(address + link)
            ask(page, "Would you write fcab backwards for me?")
            page.locator(".worth summary").click()
            page.get_by_label("The right answer").fill("b-a-c-f")
            page.get_by_role("button", name="Save").click()
            expect(page.locator(".thanks")).to_contain_text("b-a-c-f")
            (cookie,) = context.cookies()
            assert cookie["secure"]
            page.get_by_role("button", name="Sign out").click()
            page.wait_for_url(f"{address}/login")
            page.fill("#token", issue_personal_token(parts.private_key, "bob", ["requester"], 3600))
            page.click("main button")
            page.wait_for_url(f"{address}/")
        parts = parts_of(run, database)
        with serve(parts, *tls) as address:
            assert page.goto(address).url == f"{address}/", "the other person stays signed in"
            expect(page.locator("article")).to_have_count(0)
            context.add_cookies([cookie])
            assert page.goto(address).url == f"{address}/login"
            assert page.goto(address + link).status == 401
            page.goto(f"{address}/login?link={parts.access.link()}")
            page.goto(f"{address}/impact")
            expect(page.locator(".corrections td").nth(1)).to_have_text("b-a-c-f")


def test_an_answer_without_a_verifier_is_rated_by_its_requester(browser, tmp_path):
    (source := tmp_path / "talk.csv").write_text(
        "prompt,answer\n" + "".join(f"Hi {n},Hello {n}\n" for n in range(30))
    )
    rows = json.dumps([{"name": "talk", "source": str(source), "max_new_tokens": 4}])
    model = save_chat_model(tmp_path / "model", "smollm2", says=[" yes"])
    settings = [f"model.name={model}", "tasks.skills=[talk]", f"tasks.rows={rows}", "selfplay=none"]
    answering_run(tmp_path / "run", [{"talk": 0.9}], settings)
    parts = parts_of(tmp_path / "run")
    try:
        with serve(parts) as address, closing(browser.new_context()) as context:
            context.set_default_timeout(PATIENCE)
            page = context.new_page()
            page.goto(f"{address}/login?link={parts.access.link()}")
            ask(page, "Are you there?")
            page.locator(".worth button.plain").click()
            expect(page.locator(".thanks")).to_have_text("You rated this as right.")
    finally:
        SKILLS.pop("talk", None)
    with closing(FeedbackStore(parts.run.agents[0].home / FILE)) as store:
        assert [(one.content.reward, one.provenance.role) for one in store] == [(1.0, "requester")]
