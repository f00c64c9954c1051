"""Users, tokens and the audit trail from the command line."""

import io
import json
from datetime import UTC, datetime

import msgspec
import pytest

from croncord.client.connection import find_connection
from croncord.domain.runs.record import run_id
from croncord.errors import ConfigError
from croncord.operations.auth import Creation
from croncord.state.runs.manual import TriggerRun
from tests.support.backend.services import ADMIN, PASSWORD

pytestmark = pytest.mark.heavy


def test_a_token_for_some_jobs_and_some_acts(croncord):
    made = json.loads(
        croncord("token", "create", "ci", "--tag", "team-a", "--scope", "run", "--json")[1]
    )
    everywhere = {"run_as": [], "run_on": []}
    assert made["grants"] == [{"role": "operator", "tags": ["team-a"], **everywhere}]
    assert (made["role"], made["scopes"]) == ("viewer", ["run"])
    shown = croncord("token", "list")[1]
    assert "operator of team-a (run only)" in shown
    assert made["prefix"] in shown
    assert made["token"] not in shown
    status, _, err = croncord("--token", made["token"], "cluster", "pause")
    assert status == 4
    assert "admin" in err


def test_a_rotated_token_is_printed_alone(croncord):
    old = croncord("token", "create", "ci")[1].strip()
    status, out, err = croncord("token", "rotate", "ci")
    assert status == 0
    assert "will not be shown again" in err
    assert croncord("--token", old, "job", "list")[0] == 4
    assert croncord("--token", out.strip(), "job", "list")[0] == 0


def test_user_manages_their_own_tokens(croncord, node):
    node.do(node.backend.add_user("zoe", "viewer"))
    croncord("token", "create", "desk")
    zoe = ("--token", croncord("token", "create", "laptop", "--user", "zoe")[1].strip())
    assert "Token zoe/desk, role viewer." in croncord(*zoe, "token", "create", "desk")[2]
    listed = json.loads(croncord(*zoe, "token", "list", "--json")[1])["items"]
    assert [it["name"] for it in listed] == ["zoe/desk", "zoe/laptop"]
    assert croncord(*zoe, "token", "rotate", "desk")[0] == 0
    assert croncord(*zoe, "token", "revoke", "desk")[1] == "Revoked zoe/desk.\n"
    assert "ended with this user: zoe/laptop." in croncord("user", "remove", "zoe")[2]
    assert croncord(*zoe, "job", "list")[0] == 4


def test_a_user_is_changed_and_signed_out(croncord, node):
    node.do(node.backend.add_user("max", "admin"))
    node.do(node.backend.add_user("zoe", "viewer"))
    status, out, _ = croncord("user", "edit", "zoe", "--role", "operator", "--tag", "team-a")
    assert (status, out) == (0, "Updated zoe, role operator of team-a.\n")
    assert "operator of team-a" in croncord("user", "list")[1]
    assert croncord("user", "edit", "zoe", "--role", "admin")[1] == "Updated zoe, role admin.\n"
    assert node.state.users["zoe"].grants == ()
    assert croncord("user", "edit", "zoe")[0] == 2
    assert croncord("user", "edit", "nobody", "--role", "admin")[0] == 5
    assert croncord("user", "sign-out", "zoe")[1] == "zoe is signed out everywhere.\n"
    assert node.state.users["zoe"].epoch == 1
    key = node.state.session_key
    assert croncord("user", "sign-out-all")[1] == "All users are signed out everywhere.\n"
    assert node.state.session_key != key


def test_a_user_s_jobs_run_as_whom_and_where_was_said_until_something_else_is(croncord, node):
    node.do(node.backend.add_user("zoe", "viewer"))

    def edit(*options):
        return croncord("user", "edit", "zoe", *options)[1].partition("role ")[2]

    limits = ("--run-as", "deploy", "--run-on", "team=a")
    limited = "operator of {}, as deploy, on team=a.\n"
    assert edit("--role", "operator", "--tag", "a", *limits) == limited.format("a")
    assert edit("--tag", "b") == limited.format("b")
    assert edit("--tag", "b", "--run-as", "www") == "operator of b, as www, on team=a.\n"
    assert croncord("user", "edit", "zoe", *limits)[0] == 2
    assert edit("--role", "operator") == "operator.\n"
    assert edit("--run-as", "www") == edit("--role", "operator", "--run-as", "www")
    assert edit("--run-as", "www") == "operator of all jobs, as www.\n"


def test_a_user_changes_their_password(croncord, node, monkeypatch):
    node.do(node.backend.add_user("zoe", "viewer"))

    def change(*lines):
        monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{line}\n" for line in lines)))
        return croncord("user", "password", "zoe")

    status, _, err = change("a guess", "a better password")
    assert status == 2
    assert "current_password: is incorrect" in err
    status, out, _ = change(PASSWORD, "a better password")
    assert (status, out) == (0, "Changed the password of zoe and signed the user out everywhere.\n")
    assert change(PASSWORD, "a better password")[0] == 2
    told = json.loads(croncord("audit", "--action", "user.password", "--json")[1])["items"]
    assert [(it["subject"], it["outcome"]) for it in told] == [("user:zoe", "done")]


def test_the_audit_log_shows_the_user_and_the_action(croncord):
    croncord("token", "create", "ci")
    croncord("cluster", "pause")
    status, out, _ = croncord("audit")
    assert status == 0
    assert "cluster.pause" in out.splitlines()[1]
    assert "token:ci" in out.splitlines()[2]
    told = json.loads(croncord("audit", "--subject", "token:ci", "--json")[1])["items"]
    assert [(it["action"], it["by"]) for it in told] == [("token.create", "token:admin")]
    assert "more" in croncord("audit", "--limit", "1")[2]
    lines = croncord("audit", "--export", "ndjson", "--action", "cluster.pause")[1].splitlines()
    assert [json.loads(line)["action"] for line in lines] == ["cluster.pause"]
    assert croncord("audit", "--export", "csv")[1].startswith("index,at,by,from,")
    assert "No audit log entries match" in croncord("audit", "--by", "nobody")[2]


def test_secrets_are_encrypted_with_the_current_cluster_secret(croncord, node, tmp_path):
    file = tmp_path / "value"
    file.write_text("s3cr3t-value\n")
    croncord("secret", "set", "TOKEN", "--file", str(file))
    told = "Re-encrypted 0 secrets; 1 already used the current cluster secret.\n"
    assert croncord("secret", "reseal")[:2] == (0, told)
    secret = node.state.secrets["TOKEN"]
    node.state.secrets["TOKEN"] = msgspec.structs.replace(secret, key_id="another", sealed=b"x")
    status, out, _ = croncord("secret", "reseal")
    assert (status, out.splitlines()[1]) == (1, "Cannot decrypt TOKEN. Set its value again.")
    report = json.loads(croncord("secret", "reseal", "--json")[1])
    assert report == {
        "resealed": 0,
        "current": 0,
        "unreadable": ["TOKEN"],
        "resealed_worker_keys": 0,
        "unreadable_workers": [],
    }


@pytest.mark.parametrize(
    ("saved", "value"),
    [
        (b"s3cr3t-value\n\n", "s3cr3t-value"),
        (b"\r\n s3cr3t-value \r\n \r\n", " s3cr3t-value "),
        (b"first line\nsecond line\n\n", "first line\nsecond line\n"),
    ],
)
def test_blank_lines_are_not_part_of_a_one_line_secret(croncord, node, tmp_path, saved, value):
    (tmp_path / "value").write_bytes(saved)
    croncord("secret", "set", "TOKEN", "--file", str(tmp_path / "value"))
    assert node.backend.secrets._vault.open("TOKEN", node.state.secrets["TOKEN"].sealed) == value


def test_a_secret_is_set_from_a_file_listed_and_deleted(croncord, node, tmp_path):
    file = tmp_path / "value"
    file.write_bytes(b"\xef\xbb\xbfs3cr3t-value\r\n")  # as Notepad saves it
    status, out, _ = croncord("secret", "set", "TOKEN", "--file", str(file), "--tag", "team-a")
    assert (status, out) == (0, "Saved secret TOKEN. It is available to jobs tagged team-a.\n")
    sealed = node.state.secrets["TOKEN"]
    assert node.backend.secrets._vault.open("TOKEN", sealed.sealed) == "s3cr3t-value"
    listed = croncord("secret", "list")[1]
    assert "TOKEN" in listed
    assert "team-a" in listed
    assert "s3cr3t" not in croncord("secret", "list", "--json")[1]
    job = tmp_path / "job.sh"
    job.write_text("true\n")
    made = croncord(
        "job", "create", "j", "--script", str(job), "--secret", "TOKEN", "--tag", "team-a"
    )
    assert made[0] == 0
    assert node.job("j").secrets == ("TOKEN",)
    status, _, err = croncord("secret", "delete", "TOKEN")
    assert (status, "used by j" in err) == (6, True)
    assert croncord("secret", "delete", "TOKEN", "--force")[0] == 0
    assert croncord("secret", "set", "TOKEN", "--file", str(tmp_path / "none"))[0] == 2


def test_removing_a_user_lists_their_delayed_runs(croncord, node):
    node.do(node.backend.job("deploy"))
    fields = {"name": "ada", "role": "operator", "password": PASSWORD}
    node.do(node.backend.services.users.create_user(ADMIN, Creation(body=fields)))
    at, job_id = node.backend.clock.now(), node.state.job_named("deploy").id
    due = datetime(2198, 1, 31, 22, tzinfo=UTC)
    request = TriggerRun(
        at=at, by="user:ada", job_id=job_id, run_id=run_id(job_id, due), run_at=due
    )
    run = node.do(node.backend.services.state_client.propose(lambda _at: request))
    assert croncord("job", "run", "deploy", "--at", "2198-02-01T22:00:00Z")[0] == 0
    assert croncord("user", "remove", "ada")[2] == (
        "Delayed runs requested by this user will be skipped unless requested again: "
        f"{run.id} (job deploy, 2198-01-31T22:00:00.000Z).\n"
    )


def test_revoking_a_token_lists_what_it_created(croncord, node):
    node.do(node.backend.job("deploy"))
    secret = croncord("token", "create", "ci", "--role", "admin")[1].strip()
    croncord(f"--token={secret}", "token", "create", "child")
    croncord(f"--token={secret}", "webhook", "create", "deploy", "hook")
    node.do(node.backend.services.access.token_usage.flush())
    (used,) = (it.last_used_on for it in node.state.tokens.values() if it.name == "ci")
    assert croncord("token", "list")[1].endswith(f"  {used}\n")
    assert croncord(f"--token={secret}", "token", "revoke", "ci")[2].splitlines() == [
        "API tokens created by this token remain valid: child.",
        "Webhooks and ping URLs created by this token have stopped working: hook (job deploy).",
    ]


def test_a_grant_can_name_unix_users_for_all_jobs(croncord):
    assert croncord("token", "create", "ci", "--run-as", "root", "--run-as", "croncord")[0] == 0
    assert "operator of all jobs, as root, croncord" in croncord("token", "list")[1]


def test_an_empty_token_is_not_replaced_by_the_local_admin_token(croncord, tmp_path):
    status, _, err = croncord("--token", "", "job", "list")
    assert (status, "--token: is empty" in err) == (2, True)
    (tmp_path / "token").touch()
    with pytest.raises(ConfigError, match="is empty"):
        find_connection(None, None, {"CRONCORD_TOKEN_FILE": str(tmp_path / "token")})
