"""People's identities, and the end of their sessions and links."""

import json
import shutil
from contextlib import closing

import pytest
from answered import answered, list_feedback
from fastapi.testclient import TestClient

from symphony_fl.cli.main import main
from symphony_fl.gateways.access import AccessDenied, assertion_of
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.gateways.people import identify_person
from symphony_fl.gateways.store import Opinion
from symphony_fl.gateways.views import view_of
from symphony_fl.learning.feedback.contents import Demonstration, Reward
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.serving.requester import REQUESTER


@pytest.fixture
def create_token(run, capsys):
    def create(*words):
        capsys.readouterr()
        assert main(["token", "--run", str(run), *words]) == 0
        return capsys.readouterr().out.strip()

    return create


def test_a_name_has_one_identity_and_each_guest_another(parts, create_token):
    names = (["--user", "Zoë Ng"], ["--user", " ZOE\N{COMBINING DIAERESIS}  ng"], ["--user", "owner"], [], [])
    zoe, again, owner, *guests = (parts.access.check(create_token(*words)) for words in names)
    assert zoe == again and zoe.roles == {"requester"}
    assert owner.did == parts.access.did
    assert len({one.did for one in (zoe, owner, *guests)}) == 4


@pytest.mark.parametrize("name", ["", " ", "a" * 65, "a\x1b[2J"])
def test_a_bad_name_is_rejected(run, capsys, name):
    assert main(["token", "--run", str(run), "--user", name]) == 2
    assert "--user" in capsys.readouterr().err


def test_spent_credentials_stay_spent_after_a_restart(run, database, parts, create_token):
    access = parts.access
    link = access.link()
    assertion = assertion_of(parts.private_key, access.did)
    token = create_token()
    ended = access.open_session(token)
    kept = access.open_session(token)
    access.open_link(link)
    access.exchange(assertion, "")
    access.end_session(ended)
    restarted = parts_of(run, database).access
    assert restarted.check_session(kept) == restarted.check(token)
    for reuse in (
        lambda: restarted.open_link(link),
        lambda: restarted.open_link(f"{link}=="),
        lambda: restarted.exchange(assertion, ""),
        lambda: restarted.check_session(ended),
        lambda: restarted.check_session(f"{ended}=="),
    ):
        with pytest.raises(AccessDenied):
            reuse()


def test_a_rating_is_kept_beside_the_verifiers(parts):
    headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, ['requester', 'reward'])}"}
    with TestClient(create_app(parts, "http://testserver"), headers=headers) as client:
        asked = client.post("/v1/requests", json={"text": "reverse fcab", "consent": True}).json()
        client.get(f"/v1/requests/{asked['id']}/events")
        (answer,) = view_of(parts.store.get(asked["id"])).steps[0].answers
        assert client.post(f"/v1/answers/{answer.id}/score", json={"reward": answer.reward}).is_success
    rating = Reward("<reverse>fcab=", answer.text, answer.reward)
    with closing(FeedbackStore(parts.run.find_agent(answer.agent).home / FILE)) as store:
        roles = [record.provenance.role for record in store if record.content == rating]
    assert roles == ["judge", "reward_provider"]


def test_a_taught_run_keeps_its_people_and_their_corrections(run, tmp_path):
    earlier = shutil.copytree(run, tmp_path / "earlier")
    before = parts_of(earlier)
    ann = identify_person(before.private_key, "ann")
    entry = answered(before, 1, ("abc", "bca"), ann)
    answer = view_of(entry).steps[0].answers[0].id
    before.judging.record_opinion(entry, answer, Opinion(0.0, "cab"))
    taught = shutil.copytree(earlier, tmp_path / "taught", ignore=shutil.ignore_patterns(REQUESTER))
    recipe = json.loads((taught / "recipe.json").read_text())
    recipe["feedback"] = {"name": "lessons", "source": {"name": "run", "path": str(earlier)}}
    (taught / "recipe.json").write_text(json.dumps(recipe))
    after = parts_of(taught)
    assert after.private_key == before.private_key
    assert after.store.list_corrections(ann, 9) == [(entry, answer, "cab")]
    after.judging.record_opinion(entry, answer, Opinion(0.0, "cba"))
    assert [one.completion for one in list_feedback(after, ann) if isinstance(one, Demonstration)] == ["cba"]
    assert before.store.read_opinions([entry]) == {answer: Opinion(0.0, "cab")}
