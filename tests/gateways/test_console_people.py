"""Two people at the console, each in a real browser."""

import pytest
from answered import answered, list_feedback
from browsing import ask, needs_browser

from symphony_fl.gateways.console.session import SHOWN
from symphony_fl.gateways.people import identify_person, identify_verifier

expect = pytest.importorskip("playwright.sync_api").expect
pytestmark = [pytest.mark.integration, needs_browser]


@pytest.fixture
def sign_in(open_page, parts, request):
    """Return a function that opens a person's page. Each test has people of its own, since agents keep feedback."""

    def open_own(name):
        name = f"{name} {request.node.name}"[:64]
        return open_page(name, "reward", "partner"), identify_person(parts.private_key, name)

    return open_own


def correct(page, text):
    answer = page.locator(".worth").first
    if not answer.locator("textarea").is_visible():
        answer.locator("summary").click()
    answer.locator("textarea").fill(text)
    answer.get_by_role("button", name="Save").click()
    return answer


def list_kinds(parts, giver):
    contents = list_feedback(parts, giver)
    return sorted(((one.kind, getattr(one, "completion", "")) for one in contents), reverse=True)


def test_only_shared_requests_reach_another_person(sign_in, parts):
    ann, did = sign_in("ann")
    bob, _ = sign_in("bob")
    ask(ann, "reverse fade")
    for path in ("/", "/score", "/compare", "/impact", "/network"):
        bob.goto(path)
        assert "fade" not in bob.content()
    assert bob.goto(f"/requests/{parts.store.of(did)[0].id}").status == 404
    ann.check("input[name=consent]")
    ask(ann, "reverse cafe")
    bob.goto("/score")
    expect(bob.locator(".asked")).to_contain_text("cafe")


def test_a_score_and_a_correction_are_both_kept(sign_in, parts):
    ann, asker = sign_in("ann")
    bob, rater = sign_in("bob")
    answered(parts, 1, ("abc", "bca"), asker)
    for page in (bob, ann):
        page.goto("/score")
        page.check("input[name=reward][value='0.25']")
        page.click("form.card button")
        expect(page.get_by_role("status")).to_contain_text("Saved")
    ann.goto("/")
    expect(correct(ann, "cba")).to_contain_text("Your correction: cba")
    assert list_kinds(parts, rater) == [("reward", "abc")]
    assert list_kinds(parts, asker) == [("reward", "abc"), ("reward", "abc"), ("demonstration", "cba")]


def test_a_correction_is_checked_shown_and_replaced(sign_in, parts):
    ann, did = sign_in("ann")
    answered(parts, 1, ("abc", "bca"), did)
    ann.reload()
    expect(correct(ann, " ").get_by_role("alert")).to_contain_text("Write the right answer")
    expect(correct(ann, "abc").get_by_role("alert")).to_contain_text("the same as the answer")
    assert list_kinds(parts, did) == []
    expect(correct(ann, "<b>cab")).to_contain_text("Your correction: <b>cab")
    ann.reload()
    expect(correct(ann, "cba")).to_contain_text("Your correction: cba")
    assert list_kinds(parts, did) == [("reward", "abc"), ("demonstration", "cba")]
    bob, _ = sign_in("bob")
    expect(bob.locator("article")).to_have_count(0)


def test_text_survives_an_outage_and_a_sign_out(sign_in, parts):
    ann, did = sign_in("ann")
    bob, _ = sign_in("bob")
    answered(parts, 1, ("abc", "bca"), did)
    ann.reload()
    ann.context.set_offline(True)
    answer = correct(ann, "cba")
    expect(answer.get_by_role("alert")).to_contain_text("cannot be reached")
    ann.context.set_offline(False)
    cookies = ann.context.cookies()
    other_tab = ann.context.new_page()
    other_tab.goto("/")
    other_tab.get_by_role("button", name="Sign out").click()
    other_tab.wait_for_url("/login")
    ann.context.add_cookies(cookies)
    answer.get_by_role("button", name="Save").click()
    expect(answer.get_by_role("alert")).to_contain_text("signed out")
    expect(answer.locator("textarea")).to_have_value("cba")
    ask(bob, "reverse fade")


def test_a_right_answer_is_scored_although_the_verifier_has(sign_in, parts):
    ann, _ = sign_in("ann")
    bob, rater = sign_in("bob")
    ann.check("input[name=consent]")
    earlier = list_feedback(parts, identify_verifier(parts.private_key))
    ask(ann, "reverse gab")
    (verified,) = [
        one for one in list_feedback(parts, identify_verifier(parts.private_key)) if one not in earlier
    ]
    bob.goto("/score")
    bob.check(f"input[name=reward][value='{verified.reward}']")
    bob.click("form.card button")
    expect(bob.get_by_role("status")).to_contain_text("Saved")
    assert list_feedback(parts, rater) == [verified]


def test_each_example_on_the_page_is_answered(sign_in):
    for page, _ in map(sign_in, ("ann", "bob")):
        examples = page.locator("details q").all_text_contents()
        assert examples
        for example in examples:
            ask(page, example)


def test_impact_counts_all_requests_and_repeats_the_corrected_ones(sign_in, parts):
    ann, did = sign_in("ann")
    bob, _ = sign_in("bob")
    answered(parts, 1, ("wrong", "bca"), did)
    ann.reload()
    expect(correct(ann, "right")).to_contain_text("Your correction")
    ask(bob, "reverse abc")
    now = bob.inner_text("article .answer")
    ask(bob, "reverse it", "input-required")
    ask(bob, "3 minus 9", "rejected")
    ann.goto("/impact")
    expect(ann.locator("main")).to_contain_text("Of 4 requests, 2 were answered")
    expect(ann.locator("tr", has_text="reverse").first.locator("td").first).to_have_text("3")
    expect(ann.locator(".corrections td")).to_have_text(["wrong", "right", now])
    bob.goto("/impact")
    expect(bob.locator(".corrections")).to_have_count(0)


def test_a_tie_and_a_skip_end_a_pair_for_that_person(sign_in, parts):
    ann, did = sign_in("ann")
    bob, _ = sign_in("bob")
    for number in (1, 2):
        answered(parts, number, ("abc", f"pair {number}"))
    ann.goto("/compare")
    for number, choice in ((2, "tie"), (1, "skip")):
        expect(ann.locator(".asked")).to_contain_text(f"pair {number}")
        ann.check(f"input[value={choice}]")
        ann.click("form.card button")
    expect(ann.locator(".none")).to_be_visible()
    assert list_kinds(parts, did) == []
    bob.goto("/compare")
    expect(bob.locator(".asked")).to_contain_text("pair 2")


def test_older_requests_are_on_further_pages(sign_in, parts):
    ann, did = sign_in("ann")
    bob, _ = sign_in("bob")
    ask(bob, "reverse cafe")
    for number in range(1, SHOWN + 2):
        answered(parts, number, ("abc", f"request {number}."), did)
    ann.reload()
    ask(ann, "reverse fade")
    ann.click("#older")
    expect(ann.locator("article h3")).to_contain_text(["request 2.", "request 1."])
    expect(ann.locator("article")).to_have_count(2)
    expect(ann.locator("#older")).to_be_hidden()
