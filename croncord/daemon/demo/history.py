"""What has happened in the demo cluster: its jobs, and what people and outages did to them."""

import hashlib
import tomllib
from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import partial
from importlib import resources
from typing import Final

from msgspec.structs import replace

from croncord.daemon.demo.simulation import Simulation
from croncord.domain.auth.credentials import JobAddress, User
from croncord.domain.calendars import read_calendar
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import Job, JobSpec
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.domain.runs.log_replicas import choose_replicas
from croncord.domain.runs.record import run_id
from croncord.protocol.log_frames import STDOUT, Frame
from croncord.protocol.ports import LogKey
from croncord.state.auth.users import PutUser
from croncord.state.calendars import PutCalendar
from croncord.state.heartbeats import AttachPingLog, PingEvent, RecordPing
from croncord.state.jobs import PauseJob, PutJob
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.manual import TriggerRun
from croncord.state.webhooks import PutJobAddress

_MINUTE: Final = timedelta(minutes=1)
_HOUR: Final = timedelta(hours=1)
_DAY: Final = timedelta(days=1)
AGE: Final = 35 * _DAY
ADMIN: Final = "ada"
_ADA: Final = f"user:{ADMIN}"
_BEN: Final = "user:ben"
_NO_PASSWORD: Final = "!"  # noqa: S105  # no password has this digest
_NEWER_JOBS: Final = {
    "thumbnails": 2 * _DAY,
    "disk-check": 28 * _HOUR,
    "flaky-sync": 27 * _HOUR,
    "send-emails": 25 * _HOUR,
    # Its interval divides its age, so a run is due just when the nodes have started.
    "slow-import": 26 * _HOUR - timedelta(seconds=3),
}
"""The ages of the frequent jobs, whose runs would take long to generate for all weeks."""

_CRM_SCHEDULES: Final = {"contacts": "10 0 * * *", "leads": "40 1 * * *", "deals": "5 3 * * *"}
_CRM_SCRIPT: Final = """\
echo "Connecting to crm.example"
count=$((RANDOM % 400 + 300))
for page in 1 2 3 4; do
  sleep $((count / 250)).$((RANDOM % 10))
  echo "Fetched page $page of 4"
done
echo "::metric records=$count"
echo "$count records synchronized"
"""
_CRM_OUTAGE: Final = """\
echo "Connecting to crm.example"; sleep 15
echo "Failed to connect to crm.example port 443" >&2; exit 7
"""
_OLD_FAULTS: Final = (
    ("purge-carts", 9, "ERROR: canceling statement due to statement timeout"),
    ("crm-leads", 16, "Error: crm.example answered 429 Too Many Requests"),
    ("publish-report", 12, "cannot write report.csv: No space left on device"),
    ("purge-carts", 26, "FATAL: the database system is starting up"),
)
"""Jobs that failed for one day: how many days ago, and with which error. No job waits for them."""
_REFUNDS: Final = ((29, "9714"), (19, "10077"), (12, "10231"), (4, "10398"))
"""Days ago, and the order number."""


def sample_jobs() -> dict[str, JobSpec]:
    """Return the jobs by name, each after its upstream jobs."""
    text = resources.files(__package__).joinpath("jobs.toml").read_text(encoding="utf-8")
    crm = [
        {
            "name": f"crm-{records}",
            "description": f"Copies the {records} from the CRM, which had an outage. A rerun succeeds.",
            "schedule": schedule,
            "tags": ["crm"],
            "script": _CRM_SCRIPT,
        }
        for records, schedule in _CRM_SCHEDULES.items()
    ]
    specs = map(read_job, (*tomllib.loads(text)["jobs"], *crm))
    return {spec.name: spec for spec in specs}


class History:
    """Plays the weeks before `end` in a newly founded cluster."""

    def __init__(self, cluster: Simulation, end: datetime) -> None:
        self._cluster = cluster
        self._end = end

    def play(self) -> None:
        self._add_people()
        self._add_channel()
        self._add_jobs()
        self._plan_outages()
        self._plan_typo()
        self._plan_pause()
        self._plan_refunds()
        self._plan_pings()
        self._cluster.run_until(self._end)

    def _add_people(self) -> None:
        now = self._cluster.now
        ada = User(name=ADMIN, role="admin", password=_NO_PASSWORD, created_at=now)
        ben = replace(ada, name="ben", role="operator")
        self._cluster.do(PutUser(at=now, by="link:setup", user=ada, expect_new=True))
        self._cluster.do(PutUser(at=now, by=_ADA, user=ben, expect_new=True))

    def _add_channel(self) -> None:
        """Send all alerts to a command that discards them, so that nothing leaves this host."""
        now = self._cluster.now
        channel = Channel(
            name="on-call",
            kind="command",
            command="discard",
            shown="discard",
            updated_at=now,
            updated_by=_ADA,
        )
        settings = NotifySettings(channels=(channel.name,), updated_at=now, updated_by=_ADA)
        self._cluster.do(PutChannel(at=now, by=_ADA, channel=channel))
        self._cluster.do(SetNotifySettings(at=now, by=_ADA, settings=settings))

    def _add_jobs(self) -> None:
        cluster = self._cluster
        window = {"description": "The nightly maintenance window.", "times": ["04:00-06:00"]}
        calendar = read_calendar({"name": "maintenance", **window})
        cluster.do(PutCalendar(at=cluster.now, by=_ADA, calendar=calendar))
        for name, spec in sample_jobs().items():
            if age := _NEWER_JOBS.get(name):
                cluster.at(self._end - age, partial(self._save, spec, _BEN))
            else:
                self._save(spec, _ADA)

    def _plan_outages(self) -> None:
        for name, days, error in _OLD_FAULTS:
            self._fail_for_a_day(name, days, f'sleep 4; echo "{error}" >&2; exit 1')
        for records in _CRM_SCHEDULES:
            self._fail_for_a_day(f"crm-{records}", 1, _CRM_OUTAGE)

    def _fail_for_a_day(self, name: str, days_ago: int, script: str) -> None:
        cluster = self._cluster
        since = self._end - days_ago * _DAY
        cluster.at(since, partial(cluster.faults.update, {name: script}))
        cluster.at(since + _DAY, partial(cluster.faults.pop, name))

    def _plan_typo(self) -> None:
        """Break a step of the workflow on the afternoon before its last run."""
        mistyped = replace(self._job("extract-stock").spec, environment={"COLUMN": "quantitiy"})
        last_run = self._times("daily-sales")[-1]
        self._cluster.at(last_run - 9 * _HOUR - 37 * _MINUTE, partial(self._save, mistyped, _BEN))

    def _plan_pause(self) -> None:
        at = self._end - 3 * _HOUR
        job = self._job("purge-carts")
        note = "Keep the carts until the checkout bug is found"
        pause = PauseJob(at=at, by=_BEN, job_id=job.id, paused=True, note=note)
        self._cluster.at(at, partial(self._cluster.do, pause))

    def _plan_refunds(self) -> None:
        """Let Ben ask for refunds, and Ada approve all but the last."""
        for days, order in _REFUNDS:
            at = self._end - days * (_DAY + 7 * _MINUTE)
            run = self._ask_for_refund(at, {"ORDER": order})
            approval = DecideApproval(at=at + 18 * _MINUTE, by=_ADA, run_id=run, is_approved=True)
            self._cluster.at(approval.at, partial(self._cluster.do, approval))
        self._ask_for_refund(self._end - 25 * _MINUTE, {"ORDER": "10482", "REASON": "damaged"})

    def _ask_for_refund(self, at: datetime, values: Mapping[str, str]) -> str:
        job_id = self._job("refund-order").id
        run = run_id(job_id, at, "refund")
        request = TriggerRun(at=at, by=_BEN, job_id=job_id, run_id=run, environment=dict(values))
        self._cluster.at(at, partial(self._cluster.do, request))
        return run

    def _plan_pings(self) -> None:
        """Let the mainframe report each dump, until it misses one and is late."""
        cluster = self._cluster
        job = self._job("mainframe-dump")
        address = JobAddress(
            id=_id("mainframe"),
            name="mainframe",
            sha256=hashlib.sha256(cluster.state.session_key).hexdigest(),  # of a key nobody has
            created_at=cluster.now,
            created_by=_ADA,
            purpose="report",
        )
        cluster.do(PutJobAddress(at=cluster.now, by=_ADA, job_id=job.id, made=address))
        late_after = timedelta(seconds=(job.spec.ping_grace_seconds or 0) + 1)
        *reported, missed = (it for it in self._times(job.name) if it + late_after <= self._end)
        for due in reported:
            tables = 180 + due.toordinal() * 37 % 90
            done = due + timedelta(seconds=3 * tables)
            cluster.at(due, partial(self._ping, job, "start"))
            cluster.at(done, partial(self._ping, job, "success", f"{tables} tables dumped\n"))
        cluster.at(missed + late_after, cluster.raise_alarms)

    def _ping(self, job: Job, event: PingEvent, text: str = "") -> None:
        cluster = self._cluster
        by = "address:mainframe"
        (address,) = cluster.state.addresses[job.id]
        ping = RecordPing(
            at=cluster.now, by=by, job_id=job.id, address_id=address.id, event=event, text=text
        )
        if run := cluster.do(ping):
            key = LogKey(run.id, run.attempt)
            frame = Frame(STDOUT, 0, 0, text.encode())
            nodes = list(cluster.state.nodes)
            replicas = choose_replicas(run.id, nodes[0], nodes)
            run = replace(run, log=cluster.attempts.keep_log(key, [frame]), replicas=replicas)
            cluster.do(AttachPingLog(at=cluster.now, by=by, run=run))

    def _save(self, spec: JobSpec, by: str) -> None:
        state = self._cluster.state
        now = self._cluster.now
        job_id = _id(spec.name)
        timetable = Timetable.if_saved(spec, state.jobs.get(job_id), state.calendars, now, job_id)
        next_due = timetable.job.next_due
        self._cluster.do(PutJob(at=now, by=by, job_id=job_id, spec=spec, next_due=next_due))

    def _job(self, name: str) -> Job:
        return self._cluster.state.jobs[_id(name)]

    def _times(self, name: str) -> list[datetime]:
        timetable = Timetable(self._job(name), self._cluster.state.calendars).with_external_runs()
        return list(timetable.between(self._cluster.start, self._end))


def _id(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()[:16]
