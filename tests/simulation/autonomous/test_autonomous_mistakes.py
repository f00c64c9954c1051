"""Each mistake of the model, planted in the real code, is found by a directed case."""

import pytest
from msgspec.structs import replace

from croncord.domain.delegation import Delegation
from croncord.domain.runs.lifecycle import RunState
from croncord.node.autonomous import terms
from croncord.node.autonomous.decisions import Decider
from croncord.node.autonomous.journal import MILLISECOND, Journal
from croncord.node.autonomous.local_jobs import LocalJobs
from croncord.node.autonomous.reporter import Reporter
from croncord.state import restoring
from croncord.state.delegations import expecting, owners, reports
from croncord.state.delegations.reports import ReportRuns
from croncord.state.runs import scheduling
from croncord.state.runs.starting import with_version
from tests.simulation.autonomous import test_autonomous_edits as edits
from tests.simulation.autonomous import test_autonomous_outages as outages
from tests.simulation.autonomous import test_autonomous_rejoining as rejoining
from tests.simulation.autonomous.host import Host
from tests.simulation.autonomous.model import MISTAKES
from tests.simulation.cluster.descriptions import EPOCH

pytestmark = pytest.mark.simulation

PLANTED = {}


def mistake(owner, attribute, kind, case):
    """Register a replacement, which gets the original first, and the violation that it causes."""

    def register(wrong):
        PLANTED[wrong.__name__] = (owner, attribute, wrong, kind, case)
        return wrong

    return register


def _as_ordinary(state, runs):
    for run in runs:
        freed = replace(run, reason=None, delegated_to="", report_by=None)
        state.put_run(with_version(freed, state.jobs[run.job_id]))
    return []


CUT_OFF = outages.test_cut_off_node_runs_on_time_and_reports_later
MEMBERS_OFF = outages.test_worker_reboots_while_all_members_are_off
MOVED = edits.test_new_node_waits_for_the_final_report
REMOVED = outages.test_removal_also_covers_the_times_that_no_leader_has_decided
STEP_BACK = outages.test_after_a_step_back_only_unstarted_times_are_due_again


@mistake(expecting, "lose", "once", MOVED)
def fallback(_right, state, runs, _command):
    return _as_ordinary(state, runs)


@mistake(scheduling.DecideTicks, "_record_delegated", "true", MEMBERS_OFF)
def leader_catches_up(right, self, state, job, decisions):
    late = [it for it in decisions if (self.at - it.nominal_time).total_seconds() > 30]
    after = right(self, state, job, decisions[len(late) :])
    return after._replace(decisions=[*late, *after.decisions])


@mistake(expecting, "_as_lost", "true", CUT_OFF)
def silence_is_missed(right, *arguments):
    return replace(right(*arguments), state=RunState.MISSED)


@mistake(
    expecting,
    "_as_lost",
    "true",
    outages.test_node_that_never_learned_of_its_delegation_starts_nothing,
)
def silence_is_success(right, *arguments):
    return replace(right(*arguments), state=RunState.SUCCEEDED, reason=None)


@mistake(scheduling, "expect", "accounted", outages.test_wiped_disk_leaves_its_times_lost)
def no_record_while_delegated(_right, state, owner, row, **_):
    state.delegations.put(replace(owner, undecided_from=state.jobs[row.job_id].next_due))
    return []


@mistake(ReportRuns, "_record", "accounted", CUT_OFF)
def lost_is_final(right, self, state, owner, job, entry, *rest):
    is_pending = entry.run_id(job.id, "") in state.open_runs
    return right(self, state, owner, job, entry, *rest) if is_pending else []


@mistake(owners, "_begin", "once", edits.test_claim_from_before_the_delegation_stays_with_its_node)
def delegate_from_now(right, state, job, *rest):
    right(state, replace(job, next_due=job.decided_until, decided_until=None), *rest)


@mistake(
    Delegation,
    "has_passed",
    "accounted",
    outages.test_early_runs_keep_their_times,
)
def report_before_decision(*_):
    return True


@mistake(LocalJobs, "note_sent", "accounted", CUT_OFF)
async def forget_when_sent(_right, self, sent):
    for report in sent:
        self._journal.remove(self._journal.jobs[report.job_id], report.entries)


@mistake(owners, "_review", "once", MOVED)
def edit_ends_delegation(right, state, owner, command):
    rows = right(state, owner, command)
    if state.delegations[owner.key].terms.is_recalled:
        del state.delegations[owner.key]
    return rows


@mistake(
    ReportRuns, "_accepts", "once", edits.test_final_report_of_an_earlier_delegation_is_ignored
)
def no_delegation_id(right, self, owner, job, report):
    return right(self, owner, job, replace(report, delegation=owner.terms.id))


@mistake(ReportRuns, "_hand_back", "no gap", edits.test_expected_time_is_handed_to_the_next_node)
def return_frees_none(_right, self, state, run, *_):
    return expecting.lose(state, [run], self)


@mistake(
    reports,
    "lose",
    "once",
    outages.test_times_before_a_lost_journal_are_not_handed_to_the_next_node,
)
def return_frees_all(_right, state, runs, *_):
    return _as_ordinary(state, runs)


@mistake(Reporter, "_report", "once", outages.test_recall_waits_for_runs_that_started_early)
def return_before_all_reported(right, self, local, *rest):
    report = right(self, local, *rest)
    return report and replace(report, is_final=local.terms.is_recalled)


@mistake(LocalJobs, "run", "once", outages.test_run_without_a_result_after_a_power_cut_is_lost)
async def journal_after_start(right, self):
    async def sync_when_idle():
        if not self.is_starting and not self.scripts():
            await Journal.sync(self._journal)

    self._journal.sync = sync_when_idle
    await right(self)


@mistake(Journal, "define", "once", edits.test_recall_outlasts_a_reboot)
def recall_in_memory(right, self, local, definition):
    right(self, local, local.definition if definition.terms.is_recalled else definition)
    local.definition = definition


@mistake(LocalJobs, "_has_tried_cluster", "available", MEMBERS_OFF)
def boot_waits_for_cluster(_right, self):
    return self._is_current()


@mistake(LocalJobs, "_step", "available", outages.test_member_reboots_without_a_quorum)
def trust_replayed_state(right, self):
    self._take_terms()
    return right(self)


@mistake(terms, "begin", "once", outages.test_times_before_a_lost_journal_stay_lost)
def new_journal_catches_up(right, journal, owner, job, _process_start):
    right(journal, owner, job, EPOCH)


@mistake(Decider, "_catch_up", "once", outages.test_older_disk_does_not_repeat_reported_runs)
def catch_up_alone(_right, self, time):
    return self._turn(time, "caught_up")


@mistake(ReportRuns, "_apply", "accounted", outages.test_repeated_reports_change_nothing)
def report_overwrites(right, self, state, owner, *rest):
    return right(self, state, replace(owner, reported_until=EPOCH), *rest)


@mistake(scheduling, "owners_at", "once", REMOVED)
def reclaim_until_decided(_right, state, job_id, _time):
    return state.delegations.of_job(job_id)


@mistake(owners, "_begin", "once", REMOVED)
def delegate_reclaimed_times(right, state, job, names, command):
    right(state, job, names, replace(command, at=min(command.at, job.next_due - MILLISECOND)))


@mistake(ReportRuns, "apply", "expected", outages.test_report_from_before_a_reboot_is_refused)
def report_of_old_instance(right, self, state):
    return right(replace(self, instance=state.nodes[self.node].instance), state)


@mistake(terms, "rewind", "once", STEP_BACK)
def clock_repeats_runs(right, journal, local, now):
    right(journal, local, now)
    journal.remove(local, [it for it in local.entries if it.time > local.progress.done_until])


@mistake(terms, "rewind", "expected", STEP_BACK)
def clock_keeps_future(*_):
    pass


@mistake(LocalJobs, "note_sent", "true", outages.test_time_that_was_sent_as_missed_is_not_due_again)
async def clock_undoes_sent(*_):
    pass


@mistake(restoring.Restoring, "steps", "true", outages.test_restore_catches_up_no_delegated_time)
def restore_ends_delegation(right, self):
    for key in list(self._state.delegations):
        del self._state.delegations[key]
    return right(self)


REMOVED_HOST = rejoining.test_failures_of_a_removed_host_replace_the_leaders_records


@mistake(Host, "prepare_join", "once", REMOVED_HOST)
def join_drops_journal(_right, self):
    self.wipe()


@mistake(
    owners,
    "_review",
    "accounted",
    rejoining.test_failure_during_the_outage_is_open_before_and_after_its_report,
)
def join_reclaims(right, state, owner, command):
    node = state.nodes.get(owner.node)
    return (owners._reclaim if node and node.disk != owner.disk else right)(state, owner, command)


@mistake(reports, "_may_record", "accounted", REMOVED_HOST)
def leader_stays_right(right, owner, entry, known):
    return right(replace(owner, left_at=None), entry, known)


@mistake(
    reports,
    "_may_record",
    "double",
    rejoining.test_times_that_a_removed_host_has_missed_keep_their_one_record,
)
def rejoin_reports_unstarted(right, owner, entry, known):
    return right(owner, replace(entry, action="started"), known)


@mistake(
    scheduling,
    "expect",
    "expected",
    outages.test_more_early_runs_than_the_state_keeps_have_one_result_each,
)
def leader_forgets_early_run(right, state, owner, *rest, **named):
    return right(state, replace(owner, early=()), *rest, **named)


@pytest.mark.smoke
def test_every_mistake_of_the_model_can_be_planted():
    assert PLANTED.keys() == MISTAKES.keys()
    for owner, attribute, *_ in PLANTED.values():
        assert hasattr(owner, attribute)


@pytest.mark.parametrize("name", PLANTED)
def test_planted_mistake_is_found(monkeypatch, name):
    owner, attribute, wrong, kind, case = PLANTED[name]
    right = getattr(owner, attribute)
    monkeypatch.setattr(owner, attribute, lambda *args, **named: wrong(right, *args, **named))
    assert kind in {it.kind for it in case.violations()}
