"""A step gets all of its inputs unchanged, or does not start. Real scripts on one node."""

import asyncio
import contextlib
import getpass
import itertools
from datetime import timedelta

import msgspec
import pytest

from croncord.clock import SystemClock
from croncord.domain.auth.credentials import Grant, Secret
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.failure_cause import error_of
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import PARAMETER_SEAL, GivenSecret, Messages
from croncord.errors import NotFound
from croncord.node.agent import inputs
from croncord.node.agent.agent import Agent
from croncord.node.agent.result_queue import ResultQueue
from croncord.node.process.job_users import JobUsers
from croncord.node.vault import SecretVault
from croncord.protocol.ports import LogKey
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_run
from croncord.service.runs.views import run_view
from croncord.state.cluster.worker_orders import OrderTracker
from croncord.state.jobs import PutJob
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import RunResult
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.secrets import PutSecret
from tests.support.backend.solo_replica import SoloReplica
from tests.support.backend.volatile_journal import VolatileJournal
from tests.support.waiting import eventually
from tests.unit.node import conftest

pytestmark = pytest.mark.heavy

VAULT = SecretVault(b"the cluster secret")
EXPORT = 'echo "::output file=/srv/$DB/dump.sql"'
PRINT_FILE = 'echo "$CRONCORD_OUTPUT_file" > "$CRONCORD_FILES/seen"; echo "$CRONCORD_OUTPUT_file"'
OUTPUT_TOO_LONG = 'echo "::output rows=$(seq -s, 400)"'


class Site:
    """A node whose runs a test assigns one by one."""

    def __init__(self, bench):
        self.bench = bench
        self.replica = SoloReplica("n1")
        self._journal = VolatileJournal()
        self._clock = SystemClock()
        self._numbers = itertools.count()
        self._life = None

    async def start(self, vault=VAULT, stores=None):
        await self.stop()
        self.bench.runner = self.bench.fresh_runner()
        self.agent = Agent(
            name="n1",
            replica=self.replica,
            runner=self.bench.runner,
            clock=self._clock,
            journal=self._journal,
            offset=lambda: 0,
            vault=vault,
            stores=stores,
        )
        self._life = asyncio.create_task(self.agent.run())

    async def stop(self):
        if self._life is None:
            await self.bench.runner.stop()
        else:
            self._life.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._life

    async def propose(self, kind, **fields):
        outcome = await self.replica.propose(kind(**({"at": self._clock.now()} | fields)))
        assert outcome.refusal is None
        return outcome

    async def job(self, name, script, *after, **fields):
        entries = [dict(zip(("job", "on"), it.split(":"), strict=False)) for it in after]
        spec = msgspec.convert({"name": name, "script": script, "after": entries} | fields, JobSpec)
        await self.propose(PutJob, job_id=name, spec=spec, next_due=None)

    async def secret(self, name, value, **fields):
        sealed, now = VAULT.seal(name, value), self._clock.now()
        secret = Secret(
            name=name,
            sealed=sealed,
            key_id=VAULT.key_id,
            updated_at=now,
            updated_by="test",
            **fields,
        )
        await self.propose(PutSecret, secret=secret)

    async def trigger(self, job, **fields):
        await self.propose(TriggerRun, job_id=job, run_id=f"run{next(self._numbers)}", **fields)

    async def trigger_delayed(self, job, **environment):
        now = self._clock.now()
        await self.trigger(job, at=now - timedelta(hours=1), run_at=now, environment=environment)

    async def begin_delayed(self):
        await self.propose(BeginLaterRuns, term=1, run_ids=tuple(self.replica.state.open_runs))

    async def assign(self, job):
        (run,) = self.replica.state.runs_of_job(job)
        assignment = Assignment(run_id=run.id, attempt=1, node="n1")
        await self.propose(AssignRuns, term=1, assignments=(assignment,))

    async def result(self, job):
        await eventually(lambda: not self.replica.state.runs_of_job(job))
        return self.replica.state.recent[job][-1]

    async def step(self, job):
        await self.assign(job)
        return await self.result(job)

    async def run(self, job, **environment):
        await self.trigger(job, environment=environment)
        return await self.step(job)

    def log(self, run):
        return self.bench.logs.output(LogKey(run.id, 1)).decode()

    def saw(self, run, text):
        """Whether the script wrote this text to an artifact, which is not masked."""
        return f"{text}\n".encode() in self.bench.logs.output(LogKey(run.id, 1).files)

    def refusal(self, run):
        assert (run.state, run.reason) == (RunState.FAILED, Reason.START_FAILED)
        assert run.started_at is None
        return run.detail


@pytest.fixture
def level():
    return LEVEL


@pytest.fixture
async def site(bench, level):
    it = Site(bench)
    await it.replica.start()
    it.replica.state.level = level
    await it.secret("DB", "shop")
    await it.start()
    yield it
    await it.stop()
    await it.replica.stop()


@pytest.fixture
def exposed(monkeypatch):
    monkeypatch.setattr(conftest, "ANY_USER", JobUsers(exposure="it is the node's user"))


@pytest.mark.parametrize("user", ["", getpass.getuser()], ids=["default", "named"])
async def test_job_that_needs_its_own_user_does_not_start_on_an_exposed_node(exposed, site, user):
    spec = JobSpec(name="grab", script="true", user=user)
    await site.propose(PutJob, job_id="grab", spec=spec, next_due=None, needs_own_user=True)
    assert "only an admin may save one" in site.refusal(await site.run("grab"))


async def test_outputs_with_secrets_arrive_unchanged_and_stay_masked_along_the_workflow(site):
    await site.job("export", EXPORT, secrets=["DB"])
    await site.job("pack", f'{PRINT_FILE}; echo "::output file=$CRONCORD_OUTPUT_file.gz"', "export")
    await site.job("archive", f'{PRINT_FILE}; cat "$CRONCORD_UPSTREAM_RUNS"', "pack")
    runs = [await site.run("export"), await site.step("pack"), await site.step("archive")]
    assert [run.messages.outputs for run in runs[:2]] == [
        {"file": "/srv/***/dump.sql"},
        {"file": "/srv/***/dump.sql.gz"},
    ]
    assert site.saw(runs[1], "/srv/shop/dump.sql")
    assert site.saw(runs[2], "/srv/shop/dump.sql.gz")
    for run in runs:
        assert "/srv/***/dump.sql" in site.log(run)
        assert "shop" not in site.log(run) + repr(run)
        assert b"sealed" not in msgspec.json.encode(run_view(run))


@pytest.mark.parametrize(
    ("secret", "line", "name", "value"),
    [
        ("shop", "::output ${DB}_dir=/srv", "shop_dir", "/srv"),
        ("c2hvcA==", "::output $DB", "c2hvcA", "="),
        ("admin\nsecond line", "::output user=$DB", "user", "admin"),
        ('shop"1', "::output db=$DB", "db", 'shop"1'),
        ("shop ", "::output db=$DB", "db", "shop"),
        ("shop", "::output title=*** done ***", "title", "*** done ***"),
    ],
)
async def test_no_part_of_a_secret_is_visible_in_an_output(site, secret, line, name, value):
    await site.secret("DB", secret)
    await site.job("a", f'echo "{line}"', secrets=["DB"])
    script = 'env | grep ^CRONCORD_OUTPUT | tee "$CRONCORD_FILES/seen"'
    await site.job("b", f'{script}; cat "$CRONCORD_UPSTREAM_RUNS"', "a")
    first, second = await site.run("a"), await site.step("b")
    assert site.saw(second, f"CRONCORD_OUTPUT_{name}={value}")
    assert secret[:4] not in repr(first.messages) + site.log(second)


async def test_a_teams_secret_does_not_reach_another_teams_job_through_an_output(site):
    await site.secret("DB", "shop", tags=("sales",))
    await site.job("export", EXPORT, secrets=["DB"], tags=["sales"])
    await site.job("ours", PRINT_FILE, "export", tags=["sales", "nightly"])
    await site.job("theirs", PRINT_FILE, "export", tags=["web"])
    await site.run("export")
    assert site.saw(await site.step("ours"), "/srv/shop/dump.sql")
    assert "no tag in common" in site.refusal(await site.step("theirs"))


async def test_a_secret_that_every_job_may_use_reaches_a_job_with_other_tags(site):
    await site.job("export", EXPORT, secrets=["DB"], tags=["extract"])
    await site.job("load", PRINT_FILE, "export", tags=["load"])
    await site.run("export")
    assert site.saw(await site.step("load"), "/srv/shop/dump.sql")


async def test_a_step_does_not_start_without_a_secret_parameter_that_was_withheld(site):
    declared = [{"name": "TOKEN", "kind": "secret"}]
    await site.job("build", "true", parameters=declared, tags=["sales"])
    await site.job("deploy", "true", "build", parameters=declared, tags=["web"])
    token = GivenSecret(name="TOKEN", sealed=VAULT.seal(PARAMETER_SEAL + "TOKEN", "abcd"))
    await site.trigger("build", secrets=(token,))
    await site.step("build")
    assert "TOKEN: was not passed on" in site.refusal(await site.step("deploy"))


async def test_true_outputs_survive_a_restart_of_the_daemon_during_the_run(site):
    gate = site.bench.gate()
    await site.job("export", f"{EXPORT}; {gate}", secrets=["DB"])
    await site.job("archive", PRINT_FILE, "export")
    await site.trigger("export")
    await site.assign("export")
    await site.bench.logs.until_output(LogKey("run0", 1), b"dump.sql")
    await site.start()
    gate.open()
    await site.result("export")
    assert site.saw(await site.step("archive"), "/srv/shop/dump.sql")


async def test_a_step_does_not_start_if_an_output_cannot_be_decrypted(site):
    await site.job("export", EXPORT, secrets=["DB"])
    await site.job("archive", PRINT_FILE, "export")
    await site.run("export")
    await site.start(SecretVault(b"another cluster secret"))
    detail = site.refusal(await site.step("archive"))
    assert "the output file was encrypted with another cluster secret" in detail


async def test_asterisks_from_a_job_without_secrets_are_an_ordinary_output(site):
    await site.job("a", 'echo "::output file=*** none ***"')
    await site.job("b", PRINT_FILE, "a")
    await site.run("a")
    assert site.log(await site.step("b")) == "*** none ***\n"


async def test_the_log_limit_does_not_drop_or_cut_outputs(site):
    # The second line crosses the limit of the log's first half.
    script = "echo ::output a=1; printf '%02020d\\n' 0; echo ::output b=23456789; "
    script += "seq 5000; echo ::output c=3; seq 5000"
    await site.job("a", script, limits={"log_bytes": 4096})
    assert (await site.run("a")).messages.outputs == {"a": "1", "b": "23456789", "c": "3"}


@pytest.mark.parametrize(("secrets", "shown"), [([], "shop"), (["DB"], "***")])
async def test_warning_in_the_truncated_part_of_a_log_counts(site, secrets, shown):
    script = "seq 5000; echo '::warning no rows in shop'; seq 5000"
    await site.job("a", script, limits={"log_bytes": 4096}, secrets=secrets)
    run = await site.run("a")
    assert "no rows" not in site.log(run)
    assert (run.reason, run.messages.warnings) == (Reason.WARNING, (f"no rows in {shown}",))


async def test_a_step_names_rejected_outputs_but_a_cleanup_starts(site):
    await site.job("export", f"{OUTPUT_TOO_LONG}; echo ::output dir=/x")
    await site.job("archive", "true", "export")
    cleanup = 'echo "${CRONCORD_OUTPUT_rows-unset} $CRONCORD_OUTPUT_dir $CRONCORD_MISSING_INPUTS"'
    await site.job("cleanup", cleanup, "export:always")
    first = await site.run("export")
    cause = "the value is longer than 1024 characters"
    assert first.state is RunState.SUCCEEDED
    assert run_view(first).messages.rejected_outputs == {"rows": cause}
    missing = f"upstream run run0 of export: the output rows was rejected: {cause}"
    assert site.refusal(await site.step("archive")) == (
        f"missing inputs from {missing}. Fix the cause, then rerun the upstream step."
    )
    assert site.log(await site.step("cleanup")) == f"unset /x {missing}\n"
    await eventually(lambda: not list(site.bench.runs.iterdir()))


DUMP = 'seq 999 > "$CRONCORD_FILES/dump.sql"'
TOO_LARGE = "total artifact size would exceed 1024 bytes (limits.files_bytes)"


async def test_a_lost_artifact_fails_the_run_and_its_handler_learns_why(site):
    await site.job("export", DUMP, limits={"files_bytes": 1024})
    await site.job("cleanup", 'echo "$CRONCORD_MISSING_INPUTS"', "export:failure")
    first = await site.run("export")
    assert (first.state, first.reason, first.exit_code) == ("failed", "artifact_not_stored", 0)
    assert first.error == f'1 artifact was not stored ("dump.sql": {TOO_LARGE})'
    assert f"dump.sql: {TOO_LARGE}" in site.log(await site.step("cleanup"))


@pytest.mark.parametrize("level", [7, 8])
@pytest.mark.parametrize(("code", "error"), [(0, TOO_LARGE), (3, TOO_LARGE), (1, "ERROR: own")])
async def test_no_exit_code_makes_a_lost_artifact_a_success(site, code, error):
    script = f"{DUMP}; echo ERROR: own; exit {code}"
    await site.job("export", script, limits={"files_bytes": 1024}, exit_codes={"warning": [3]})
    run = await site.run("export")
    assert (run.state, error in run.error) == ("failed", True)


async def test_links_and_special_files_do_not_stop_a_step_and_programs_stay_executable(site):
    script = (
        'cd "$CRONCORD_FILES"; mkfifo pipe; ln -s tool link; echo echo ran > tool; chmod +x tool'
    )
    await site.job("build", script)
    await site.job("use", '"$CRONCORD_UPSTREAM_FILES/build/tool"', "build")
    assert (await site.run("build")).files.left_out == 2
    assert site.log(await site.step("use")) == "ran\n"


async def test_deleted_artifacts_stop_a_step_but_not_a_cleanup(site, monkeypatch):
    async def deleted(*_arguments, **_options):
        raise NotFound("no node has the logs of run run0")
        yield

    monkeypatch.setattr(inputs, "FETCH_SECONDS", 0)
    await site.job("a", 'date > "$CRONCORD_FILES/day"')
    await site.job("b", "true", "a")
    await site.job("cleanup", 'echo "$CRONCORD_MISSING_INPUTS"', "a:always")
    await site.run("a")
    monkeypatch.setattr(site.bench.logs, "read", deleted)
    assert "Retention may have deleted them" in site.refusal(await site.step("b"))
    assert "its artifacts could not be fetched" in site.log(await site.step("cleanup"))


async def test_a_step_does_not_start_without_the_record_of_its_upstream_run(site, monkeypatch):
    monkeypatch.setattr(inputs, "FETCH_SECONDS", 0)
    await site.job("a", "echo ::output dir=/x")
    await site.job("b", "true", "a")
    await site.run("a")
    find = type(site.replica.state).run
    monkeypatch.setattr(
        type(site.replica.state), "run", lambda state, it: None if it == "run0" else find(state, it)
    )
    assert "the record of upstream run run0 no longer exists" in site.refusal(await site.step("b"))


async def test_a_failure_handler_learns_which_run_really_failed(site):
    script = "echo $CRONCORD_UPSTREAM_{JOB,RUN_ID,STATE,EXIT_CODE,NODE}"
    await site.job("start", "true")
    await site.job("extract", "exit 3", "start")
    await site.job("other", "true", "start")
    await site.job("load", "true", "extract")
    await site.job("alert", script, "load:failure")
    await site.job("report", script, "other:always", "load:always", after_mode="all")
    await site.run("start")
    failed = await site.step("extract")
    await site.step("other")
    for handler in ("alert", "report"):
        assert site.log(await site.step(handler)) == f"extract {failed.id} failed 3 n1\n"


@pytest.mark.parametrize(
    ("parameter", "value", "error"),
    [
        ({"kind": "choice", "choices": ["a", "b"], "default": "a"}, "c", "'c' is not one of a, b"),
        ({"kind": "number"}, "many", "'many' is not a number"),
        ({"required": True, "default": "a"}, "", "is required"),
        ({"pattern": "[0-9]+"}, "12a", "does not match the pattern [0-9]+"),
        ({"kind": "file"}, "/etc/passwd", "must be an uploaded file"),
    ],
)
async def test_a_delayed_run_does_not_start_with_a_value_that_became_invalid(
    site, parameter, value, error
):
    await site.job("restore", "true", parameters=[{"name": "P"}])
    await site.trigger_delayed("restore", P=value)
    await site.job("restore", "true", parameters=[{"name": "P", **parameter}])
    await site.begin_delayed()
    assert f"invalid parameters: P: {error}" in site.refusal(await site.step("restore"))


async def test_a_delayed_run_does_not_start_if_its_parameter_was_renamed(site):
    await site.job("restore", "true", parameters=[{"name": "DRY_RUN"}])
    await site.trigger_delayed("restore", DRY_RUN="true")
    await site.job("restore", "true", parameters=[{"name": "DRY"}])
    await site.begin_delayed()
    assert "the job no longer has DRY_RUN" in site.refusal(await site.result("restore"))


async def test_a_delayed_run_keeps_valid_values_and_free_variables(site):
    declared = [{"name": "N", "pattern": "[0-9]+"}, {"name": "DRY"}, {"name": "EMPTY"}]
    await site.job("restore", "true", parameters=declared)
    await site.trigger_delayed("restore", N="12", DRY="yes", FREE="x")
    declared[1] |= {"kind": "boolean"}
    await site.job("restore", 'echo "$N $DRY $FREE $EMPTY."', parameters=declared)
    await site.begin_delayed()
    assert site.log(await site.step("restore")) == "12 true x .\n"


async def test_a_step_checks_the_values_that_it_inherits(site):
    stage = {"name": "STAGE", "kind": "choice", "choices": ["test", "prod"], "default": "test"}
    await site.job("build", "true", parameters=[{"name": "STAGE"}])
    await site.job("deploy", 'echo "$STAGE"', "build", parameters=[stage])
    await site.run("build", STAGE="prod")
    assert site.log(await site.step("deploy")) == "prod\n"
    await site.run("build", STAGE="qa")
    assert "STAGE: 'qa' is not one of test, prod" in site.refusal(await site.step("deploy"))


async def test_a_step_does_not_start_with_its_default_in_place_of_a_value_of_another_kind(site):
    await site.job("build", "true", parameters=[{"name": "TOKEN"}])
    await site.job("deploy", "true", "build", parameters=[{"name": "TOKEN", "kind": "secret"}])
    await site.run("build", TOKEN="abcd")
    detail = site.refusal(await site.step("deploy"))
    assert "TOKEN: is a secret parameter, but the workflow has a text value" in detail


async def test_a_worker_gets_an_upstream_record_that_its_member_finds_later(site, monkeypatch):
    await site.job("a", "true")
    await site.job("b", "true", "a")
    first = await site.run("a")
    await site.stop()
    await site.assign("b")
    state, history = site.replica.state, {}
    state.nodes["n1"] = Node(
        name="n1", http="", raft="", joined_at=first.due_at, changed_at=first.due_at
    )
    monkeypatch.setattr(type(state), "run", lambda *_: None)
    book = OrderTracker("n1", (), history.get)
    assert (book.news(state, {}).before, book.news(state, {})) == ((), None)
    history[first.id] = first
    assert (book.news(state, {}).before, book.news(state, {})) == ((first,), None)


async def test_large_results_are_split_over_several_commands(site):
    await site.stop()
    committed = []

    async def note(batch):
        committed.append(len(batch))

    clock = SystemClock()
    queue = ResultQueue(
        name="n1", replica=site.replica, clock=clock, leader_now=clock.now, on_committed=note
    )
    large = Messages(outputs={f"o{number}": "x" * 1024 for number in range(50)})
    for number in range(100):
        ended = {"state": RunState.SUCCEEDED, "finished_at": clock.now(), "messages": large}
        queue.submit(RunResult(run_id=f"r{number}", attempt=1, **ended))
    task = asyncio.create_task(queue.run())
    await eventually(lambda: queue.is_empty)
    task.cancel()
    assert committed == [40, 40, 20]


async def test_a_result_has_its_error_and_execution_context(site):
    await site.job("load", "echo no route; exit 1")
    run = await site.run("load")
    assert (run.error, run.execution is not None) == ("no route", True)
    assert error_of(run) == "no route"


async def test_a_run_terminated_for_a_shutdown_is_no_success(site, tmp_path):
    script = f"trap 'exit 0' TERM; touch {tmp_path}/began; sleep 600 & wait"
    await site.job("load", script, exit_codes={"warning": [3]})
    await site.trigger("load")
    await site.assign("load")
    await eventually((tmp_path / "began").exists)
    site.agent.terminate(60)
    run = await site.result("load")
    assert (run.state, run.reason) == (RunState.FAILED, Reason.NODE_STOPPED)
    assert "shutdown_wait_seconds" in run.detail


@pytest.mark.parametrize(
    ("by_boot", "is_paused", "is_host", "state"),
    [
        (True, False, True, RunState.KILLED),
        (True, False, False, RunState.FAILED),  # restarting a container is no boot
        (True, True, True, RunState.FAILED),
        (False, False, True, RunState.FAILED),
    ],
)
async def test_a_shutdown_is_no_failure_of_a_run_that_the_next_boot_repeats(
    site, tmp_path, by_boot, is_paused, is_host, state
):
    await site.job("tunnel", f"touch {tmp_path}/began; sleep 600", target={"on_boot": True})
    await site.trigger("tunnel")
    (run,) = site.replica.state.open_runs.values()
    if by_boot:
        run = msgspec.structs.replace(run, trigger=Trigger.EVERY_NODE, by="node:n1")
        site.replica.state.put_run(run)
    await site.assign("tunnel")
    await eventually((tmp_path / "began").exists)
    site.replica.state.paused = is_paused
    if is_host:
        site.bench.runner.note_host_shutdown()
    site.agent.terminate(60)
    run = await site.result("tunnel")
    assert (run.state, run.reason) == (state, Reason.NODE_STOPPED)
    assert bool(site.replica.state.failures) == (state is RunState.FAILED)


async def test_at_least_once_repeats_a_run_that_a_shutdown_terminated(site, tmp_path):
    await site.job("load", f"touch {tmp_path}/began; sleep 600", delivery="at_least_once")
    await site.trigger("load")
    await site.assign("load")
    await eventually((tmp_path / "began").exists)
    site.agent.terminate(60)
    await eventually(lambda: site.replica.state.run("run0").state is not RunState.RUNNING)
    run = site.replica.state.run("run0")
    assert (run.state, [it.state for it in run.attempts]) == (RunState.PENDING, [RunState.FAILED])


async def test_missing_inputs_do_not_reveal_a_job_that_the_caller_cannot_access(site):
    await site.job("payroll", OUTPUT_TOO_LONG, tags=["finance"])
    await site.job("archive", "true", "payroll", tags=["ops"])
    await site.run("payroll")
    run = await site.step("archive")
    caller = Caller("user:ada", "viewer", "", grants=(Grant(role="viewer", tags=("ops",)),))
    seen = redact_run(site.replica.state, {}, caller, run)
    assert "payroll" in run.error
    assert seen.error == seen.detail
    assert seen.detail.startswith("inputs from an upstream run are missing")


async def test_a_warning_line_marks_the_run(site):
    await site.job("a", "echo ::warning low disk >&2")
    run = await site.run("a")
    assert (run.messages.warnings, run.reason) == (("low disk",), "warning")
