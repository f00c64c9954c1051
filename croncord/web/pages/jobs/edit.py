"""The job editor: one form with a live preview. Errors never discard the input."""

from collections.abc import Sequence
from textwrap import shorten
from typing import Any, NamedTuple
from urllib.parse import quote

from aiohttp import web
from msgspec import to_builtins

from croncord.domain.calendars import business_calendar, closed_by
from croncord.domain.fields import write_fields
from croncord.domain.jobs.validation import SCHEDULES_MAX
from croncord.domain.model import SCRIPT_BYTES_MAX, TIMING_FIELDS, BusinessDays, Job, JobSpec
from croncord.domain.notifications.model import JOB_KINDS
from croncord.errors import (
    Conflict,
    CronCordError,
    FieldError,
    Forbidden,
    Invalid,
    TooLarge,
    VersionChanged,
)
from croncord.operations.jobs import JobAnswer, JobFields, JobQuery, JobRef, Report
from croncord.operations.nodes import NodeView
from croncord.operations.runs import RunView
from croncord.operations.timeline import TimelineQuery
from croncord.schedule import as_typed, zone_names
from croncord.schedule.english import to_cron
from croncord.service.auth.job_permissions import require_takeover
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import tags_for_visibility
from croncord.service.jobs.check import field_errors
from croncord.service.jobs.test_runs import JobTestService
from croncord.service.jobs.timeline import TimelineService
from croncord.service.jobs.views import spec_json
from croncord.service.lookup import external_secrets, find_job
from croncord.service.plans.managed_views import managed_by
from croncord.service.runs.retained import limit_text
from croncord.state.cluster.retention import retention_limits
from croncord.state.notifications.outbox import MUTES
from croncord.text.script_text import normalize_script
from croncord.web import auth
from croncord.web.app_keys import is_refresh
from croncord.web.format import count, instant, sentence
from croncord.web.forms import Upload, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs import parameter_rows, url_template, wait_rows
from croncord.web.pages.jobs.diff import compare
from croncord.web.pages.jobs.form import (
    JOB_FILE_FIELDS,
    Typed,
    apply_url_template,
    errors_by_field,
    fields_from,
    listed,
    load_script_file,
    merge_into_job,
    schedules,
    typed_from_job,
    typed_from_post,
)
from croncord.web.pages.jobs.form_parts import run_on
from croncord.web.pages.jobs.form_parts.alerts import alert_sentence
from croncord.web.pages.jobs.form_parts.next_times import next_times
from croncord.web.pages.jobs.form_parts.search_words import search_words
from croncord.web.pages.jobs.form_parts.settings import layout
from croncord.web.pages.jobs.merge import FieldConflict, edited_job, merge_edits, merge_pause
from croncord.web.pages.jobs.notify_boxes import EVENT_OF_FIELD, inherited_by_form, settle_boxes
from croncord.web.pages.runs.start_form import needs_values
from croncord.web.pages.submission import once_per_submission, submission_key
from croncord.web.query import job_path, local_path, spread

PRESETS = (
    ("Every 5 minutes", "*/5 * * * *"),
    ("Hourly", "0 * * * *"),
    ("Daily 02:30", "30 2 * * *"),
    ("Weekdays 08:00", "0 8 * * 1-5"),
    ("1st of the month", "0 4 1 * *"),
    ("Manual only", "@manual"),
)
PREVIEW_TIMES = 3
BUSY_MINUTE_RUNS = 30
"""Number of runs in one minute at which the preview suggests spreading them."""
_DEPENDENCY_FIELDS = ("after", "after_mode", "schedule", "timezone")
_SCHEDULE_CHARACTERS_MAX = 900
_HOURLY = "0 * * * *"
_NEW = spec_json(JobSpec(name="", script="", schedule=(_HOURLY,)))
_PRESET_DROPPED = (
    "This job depends on other jobs, so the form changed its default hourly schedule to @manual. "
    "Save again to run the job only after its upstream jobs. To also run it on a schedule, enter "
    "the schedule first."
)


class FormError(NamedTuple):
    """The error shown above a form that is displayed again."""

    status: int
    title: str
    message: str
    retry: bool = False
    version: int | None = None
    """The current version, if another user saved the job in the meantime."""
    conflicts: Sequence[FieldConflict] = ()


class BusyMinute(NamedTuple):
    """The number of runs in a busy minute, and a schedule that picks another minute."""

    planned: int
    expr: str


class JobEditor:
    """Handlers for `/jobs/new`, `/jobs/{job}/edit` and the form's live checks."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/jobs/new", self.new),
            web.post("/jobs/new", self.create),
            web.get("/jobs/preview", self.preview),
            web.get("/suggestions", self.suggestions),
            web.post("/jobs/check", self.check),
            web.post("/jobs/try", self.start_test_run),
            web.get("/jobs/{job}/edit", self.edit),
            web.post("/jobs/{job}/edit", self.save),
            web.post("/jobs/{job}/edit/review", self.review),
            web.post("/jobs/{job}/edit/form", self.back),
            web.get("/jobs/{job}/edit/{step:review|form}", self.redirect_to_form),
        ]

    async def new(self, request: web.Request) -> web.Response:
        """Show the form for a new job.

        `?from=` duplicates a job, `?after=` adds a workflow step, and `?heartbeat=true` monitors a
        job that runs elsewhere.
        """
        caller = auth.caller(request)
        query = request.query
        jobs = self._frame.services.jobs
        caller.require_some_job("edit")
        fields = {**_NEW, "timezone": self._frame.choices(request).zone}
        fields["heartbeat"] = query.get("heartbeat") == "true"
        # A user who is limited to tags can only save a job that has one of them.
        own_tags = [
            it for it in sorted(tags_for_visibility(caller)) if caller.may_job("edit", [it])
        ]
        fields["tags"] = own_tags[:1]
        if "from" in query:
            fields = to_builtins(await jobs.get(caller, query["from"]))
        upstream = [await jobs.get(caller, it) for it in dict.fromkeys(query.getall("after", ()))]
        if upstream:
            fields |= {
                "after": [{"job": it.name, "on": "success"} for it in upstream],
                "after_mode": "all" if query.get("after_mode") == "all" else "any",
                "schedule": "@manual",
                "tags": upstream[0].tags,
                "timezone": upstream[0].timezone,
            }
        typed = typed_from_job({**fields, "id": "", "name": "", "version": ""})
        is_prefilled = bool(upstream) or "from" in query
        typed.values["next"] = query.get("next", "")
        if not is_prefilled:
            typed.values["preset"] = _HOURLY
        if is_prefilled or fields.get("heartbeat"):
            typed.values["draft"] = request.path_qs
        return await self._form(request, typed)

    async def edit(self, request: web.Request) -> web.Response:
        """Show the form of a job; `?version=` fills it with an earlier definition."""
        caller = auth.caller(request)
        caller.require_some_job("edit")
        job = await self._frame.services.jobs.get(caller, request.match_info["job"])
        state = self._frame.services.replica.state
        require_takeover(state, caller, find_job(state, caller, job.id))  # no save would pass
        old = await self._definition(caller, job, request.query.get("version", ""))
        fields = (old or to_builtins(job)) | {
            "id": job.id,
            "version": job.version,
            "paused": job.paused,
        }
        return await self._form(request, typed_from_job(fields), ref=request.match_info["job"])

    async def create(self, request: web.Request) -> web.Response:
        """Create the job, or show the form again with errors."""
        caller = auth.caller(request)
        typed = await self._read_form(request)
        post = await form_of(request)
        fields = fields_from(typed)
        # A form that the user has changed since is a new submission, and must not get the first result.
        content = ascii(fields)
        try:
            await self._raise_form_errors(caller, typed, fields)
            if fields.get("after") and typed.get("schedule") == typed.get("preset") == _HOURLY:
                typed.values |= {"schedule": "@manual", "preset": ""}
                form_error = FormError(
                    Invalid.status, "Not saved yet: check the schedule", _PRESET_DROPPED
                )
                return await self._form(request, typed, form_error=form_error)
            with once_per_submission(request, post, content):
                job = await self._frame.services.jobs.create(caller, fields)
        except CronCordError as error:
            return await self._show_error(request, typed, error)
        typed.notes += await self._schedule_notes(job)
        if job.heartbeat and caller.may_job("run", job.tags):
            # The browser posts the form there again, which creates the ping URL and shows it once.
            response = see_other(f"{job_path(job.name, job.id)}/addresses", " ".join(typed.notes))
            response.set_status(web.HTTPTemporaryRedirect.status_code)
            return response
        if post.get("then") == "run":
            warnings = (
                await self._frame.services.jobs.checks.warnings(caller, JobQuery(job=job.id))
            ).warnings
            more = ""
            if warnings:
                more = f" The job's page shows {count(len(warnings), 'warning')}: {warnings[0]}"
            if needs_values(job):
                page = f"{job_path(job.name, job.id)}/run"
                return see_other(page, _saved(job, typed) + more)
            notes = "".join(f" {it}" for it in typed.notes)
            with once_per_submission(request, post, job.id):
                run = await self._frame.services.jobs.run(caller, job.id)
            return see_other(
                f"/runs/{run.id}",
                f"Job {job.name} saved. This page shows its first run.{notes}{more}",
            )
        return see_other(_next_page(typed, job_path(job.name, job.id)), _saved(job, typed))

    async def save(self, request: web.Request) -> web.Response:
        """Save the form, merged with the changes that were saved since it was opened."""
        caller = auth.caller(request)
        ref = request.match_info["job"]
        typed = await self._read_form(request)
        caller = _overriding(caller, typed)
        try:
            current = await self._frame.services.jobs.get(caller, typed.get("job_id") or ref)
            if conflict := await self._merge(caller, typed, current):
                return await self._form(request, typed, ref=ref, form_error=conflict)
            fields = edited_job(current, typed)
            job = await self._frame.services.jobs.replace(
                caller, current.id, fields, if_match=current.version
            )
        except CronCordError as error:
            return await self._show_error(request, typed, error, ref=ref)
        if any(getattr(job, name) != getattr(current, name) for name in TIMING_FIELDS):
            typed.notes += await self._schedule_notes(job)
        note = "Nothing was changed." if job.version == current.version else _saved(job, typed)
        return see_other(job_path(job.name, job.id), note)

    async def _schedule_notes(self, job: JobAnswer) -> list[str]:
        """Describe a saved schedule, as briefly as the cookie of a flash message requires."""
        summary = await self._frame.services.jobs.checks.saved_schedule(job)
        if summary is None:
            return []
        text = " ".join((f"Schedule: {summary.description}.", *summary.notes))
        return [shorten(text, _SCHEDULE_CHARACTERS_MAX, placeholder=" …")]

    async def review(self, request: web.Request) -> web.Response:
        """Show what saving would change. The page carries the form input along."""
        caller = auth.caller(request)
        ref = request.match_info["job"]
        caller.require_some_job("edit")
        typed = await self._read_form(request)
        caller = _overriding(caller, typed)
        try:
            job = await self._frame.services.jobs.get(caller, typed.get("job_id") or ref)
            if conflict := await self._merge(caller, typed, job):
                return await self._form(request, typed, ref=ref, form_error=conflict)
            after = edited_job(job, typed)
            verdict = await self._frame.services.jobs.checks.validate(
                caller, JobFields(body={**after, "id": job.id})
            )
            if verdict.errors:
                raise Invalid(_errors_of(verdict))
        except CronCordError as error:
            return await self._show_error(request, typed, error, ref=ref)
        context = {
            "ref": ref,
            "job": job,
            "typed": typed,
            "errors": {},
            "verdict": verdict,
            "paused": after["paused"],
            "is_heartbeat": typed.ticked("heartbeat"),
            "is_after_end": "@after-end" in f"{job.schedule} {after['schedule']}".lower(),
            "comparison": compare(
                to_builtins(job), {**after, "script": normalize_script(after["script"])}
            ),
        }
        return await self._frame.page(request, "review.html", context)

    async def back(self, request: web.Request) -> web.Response:
        """Return from the review to the filled-in form."""
        auth.caller(request).require_some_job("edit")
        typed = await self._read_form(request)
        fields_from(typed)
        return await self._form(request, typed, ref=request.match_info["job"])

    async def redirect_to_form(self, request: web.Request) -> web.Response:
        """Redirect a reloaded step to the form. The browser's draft restores the input."""
        return see_other(f"/jobs/{quote(request.match_info['job'], safe='')}/edit")

    async def preview(self, request: web.Request) -> web.Response:
        """Render the fragment that says when and where the job would run, and whom it alerts."""
        typed = typed_from_post(request.query.items())
        self._settle(request, typed)
        context = await self._preview(request, typed)
        return self._frame.fragment(request, "preview.html", context)

    async def suggestions(self, request: web.Request) -> web.Response:
        """Render the fragment with the names that a picker offers."""
        field = request.query.get("field", "after")
        text = request.query.get("q", "")
        names = await self._frame.services.jobs.suggestions(auth.caller(request), field, text)
        state = self._frame.services.replica.state
        external = external_secrets(state, names) if field == "secrets" else ()
        context = {"names": names, "listed": listed, "external": external}
        return self._frame.fragment(request, "suggestions.html", context)

    async def check(self, request: web.Request) -> web.Response:
        """Validate the form without saving. Without JavaScript, show the form again."""
        if request.headers.get("X-Croncord-Live") == "url":
            return await _url_script(request)
        if request.headers.get("X-Croncord-Live") == "upload":
            return await _uploaded_script(request)
        typed = await self._read_form(request)
        caller = _overriding(auth.caller(request), typed)
        ref = request.query.get("job", "")
        fields = fields_from(typed)
        if ref:
            fields["id"] = (
                await self._frame.services.jobs.get(caller, typed.get("job_id") or ref)
            ).id
            fields["state"] = "paused" if typed.get("was_paused") == "yes" else ""
        verdict = await self._frame.services.jobs.checks.validate(caller, JobFields(body=fields))
        if request.headers.get("X-Croncord-Live") == "script":
            return self._frame.fragment(request, "script_findings.html", {"verdict": verdict})
        typed.problems = _all_errors(typed, verdict)
        if is_refresh(request):
            return self._frame.fragment(request, "check.html", {"verdict": verdict, "typed": typed})
        return await self._form(request, typed, ref=ref, verdict=verdict)

    async def start_test_run(self, request: web.Request) -> web.Response:
        """Start a test run without saving. Without JavaScript, show the form with the run."""
        caller = auth.caller(request)
        typed = await self._read_form(request)
        ref = request.query.get("job", "")
        fields = fields_from(typed)
        trial = None
        form_error = None
        try:
            if ref:
                job = await self._frame.services.jobs.get(caller, typed.get("job_id") or ref)
                fields = {**merge_into_job(job, fields), "id": job.id}
            if typed.problems:
                raise Invalid(typed.problems)
            trial = await self._frame.services.get(JobTestService).start(caller, fields)
        except CronCordError as error:
            form_problem = FieldError("", f"{sentence(error.message)} {error.hint}".strip())
            typed.problems = list(error.errors) if isinstance(error, Invalid) else [form_problem]
            form_error = FormError(error.status, "Test run not started", "")
        if is_refresh(request):
            context = {"trial": trial, "problems": typed.problems}
            return self._frame.fragment(request, "trial.html", context)
        return await self._form(request, typed, ref=ref, form_error=form_error, trial=trial)

    async def _read_form(self, request: web.Request) -> Typed:
        typed = await _submitted(request)
        self._settle(request, typed)
        return typed

    def _settle(self, request: web.Request, typed: Typed) -> None:
        """Convert the controls that stand for other values: “Run on” and the boxes of alerts."""
        job = self._stored(request, typed)
        if job and (version := typed.get("version")[:18]).isdecimal():
            job = self._frame.services.replica.state.job_version(job.id, int(version)) or job
        run_on.apply_choice(typed)
        settle_boxes(typed, job.spec if job else None, self._inherited(request, typed))

    def _stored(self, request: web.Request, typed: Typed) -> Job | None:
        """Return the job that the form edits."""
        ref = typed.get("job_id") or request.match_info.get("job") or request.query.get("job")
        state = self._frame.services.replica.state
        return find_job(state, auth.caller(request), ref, missing_ok=True) if ref else None

    def _inherited(self, request: web.Request, typed: Typed) -> dict[str, Sequence[str]]:
        settings = self._frame.services.replica.state.notify_rule
        return inherited_by_form(typed, auth.caller(request), settings)

    async def _definition(
        self, caller: Caller, job: JobAnswer, version: str
    ) -> dict[str, Any] | None:
        """Return a version of the job, or None if it is not retained."""
        if not version:
            return None
        kept = await self._frame.services.jobs.versions(caller, JobRef(job=job.id))
        found = (to_builtins(it.definition) for it in kept.items if str(it.version) == version)
        return next(found, None)

    async def _merge(self, caller: Caller, typed: Typed, job: JobAnswer) -> FormError | None:
        """Merge newer versions into the form, or return the conflicts. Raises Invalid."""
        await self._raise_form_errors(caller, typed, {**fields_from(typed), "id": job.id})
        merge_pause(typed, is_paused=job.paused)
        opened = typed.get("version")
        if opened in ("", str(job.version)):
            return None
        base = await self._definition(caller, job, opened)
        if not (conflicts := merge_edits(typed, base, to_builtins(job))):
            return None
        if base:
            message = ""
        else:
            message = (
                "The version that you edited is no longer retained, so all differences are listed."
            )
        title = "Not saved yet: choose which changes to keep"
        return FormError(
            VersionChanged.status, title, message, version=job.version, conflicts=conflicts
        )

    async def _raise_form_errors(
        self, caller: Caller, typed: Typed, fields: dict[str, Any]
    ) -> None:
        """If the form has parse errors, raise Invalid with them and all validation errors."""
        if typed.problems:
            verdict = await self._frame.services.jobs.checks.validate(
                caller, JobFields(body=fields)
            )
            raise Invalid(_all_errors(typed, verdict))

    async def _show_error(
        self, request: web.Request, typed: Typed, error: CronCordError, *, ref: str = ""
    ) -> web.Response:
        form_error = FormError(error.status, error.title, error.message)
        if isinstance(error, Invalid):
            typed.problems = list(error.errors)
            form_error = form_error._replace(title="Not saved", message="")
        elif isinstance(error, VersionChanged) or error.status in {503, 504}:
            form_error = form_error._replace(retry=True)
        elif isinstance(error, Conflict) or (
            isinstance(error, Forbidden) and auth.caller(request).may_some_job("edit")
        ):
            tags = fields_from(typed).get("tags", ())
            typed.problems = field_errors(error, auth.caller(request), tags)
            form_error = form_error._replace(title="Not saved", message="")
        elif not isinstance(error, TooLarge):
            raise error
        return await self._form(request, typed, ref=ref, form_error=form_error)

    async def _form(
        self,
        request: web.Request,
        typed: Typed,
        *,
        ref: str = "",
        form_error: FormError | None = None,
        verdict: Report | None = None,
        trial: RunView | None = None,
    ) -> web.Response:
        caller = auth.caller(request)
        state = self._frame.services.replica.state
        errors = errors_by_field(typed.problems)
        job = self._stored(request, typed)
        nodes = await self._frame.services.cluster.nodes(stale=True)
        for_controls = self._for_controls(caller, nodes)
        post = await form_of(request)
        context = {
            "typed": typed,
            "ref": ref,
            "errors": errors,
            "submission": submission_key(request),
            "then": post.get("then", ""),
            "managed_by": managed_by(state, caller, job, with_diff=False) if job else None,
            "trouble": form_error,
            "verdict": verdict,
            "trial": trial,
            **for_controls,
            "for_controls": for_controls,
            "layout": layout(typed, errors, write_fields(job.spec) if job else {}),
            "search_words": search_words,
            "run_on": run_on.choice_of(typed),
            "run_on_options": run_on.options(typed, [node.name for node in nodes]),
            "job_file_fields": JOB_FILE_FIELDS,
            "channels": self._channels(caller),
            "kinds": JOB_KINDS,
            "inherited": self._inherited(request, typed),
            "event_of_field": dict(EVENT_OF_FIELD),
            "zones": zone_names(),
            "presets": PRESETS,
            "script_bytes_max": SCRIPT_BYTES_MAX,
            **await self._preview(request, typed),
        }
        return await self._frame.page(
            request, "edit.html", context, status=form_error.status if form_error else 200
        )

    def _for_controls(self, caller: Caller, nodes: Sequence[NodeView]) -> dict[str, Any]:
        """Return what `edit_controls.html` reads, apart from the form's values and errors."""
        calendars = (it.spec for it in self._frame.services.jobs.calendars(caller))
        retention = retention_limits(self._frame.services.replica.state).by_field()
        entries = [(it.name, "" if it.state == "up" else it.state) for it in nodes]
        return {
            "node_entries": entries if len(entries) <= run_on.NODES_LISTED else None,
            "calendar_entries": [
                (it.name, "allows runs" if it.kind == "allowed" else "blocks runs")
                for it in calendars
            ],
            "cluster_defaults": {
                f"retention.{name}": limit_text(name, limit) for name, limit in retention.items()
            },
            "listed": listed,
            "parameter_rows": parameter_rows,
            "wait_rows": wait_rows,
            "url_template": url_template,
            "more_titles": url_template.TITLES,
        }

    def _channels(self, caller: Caller) -> list[str]:
        state = self._frame.services.replica.state
        return sorted(state.channels) if caller.may_some_job("edit") else []

    def _alerts(self, request: web.Request, typed: Typed) -> str:
        services = self._frame.services
        job = self._stored(request, typed)
        mute = MUTES.of(services.replica.state).get(job.id) if job else None
        is_muted = mute is not None and (mute.until is None or mute.until > services.clock.now())
        channels = self._channels(auth.caller(request))
        return alert_sentence(typed, self._inherited(request, typed), channels, is_muted=is_muted)

    async def _preview(self, request: web.Request, typed: Typed) -> dict[str, Any]:
        caller = auth.caller(request)
        now = self._frame.services.clock.now()
        timezone = typed.get("timezone") or "UTC"
        dst = typed.get("dst")
        fields = fields_from(Typed(typed.values))
        lines = [line for line, _ in schedules(Typed(typed.values))][:SCHEDULES_MAX]
        answers: list[dict[str, Any]] = []
        problems: list[FieldError] = []
        available = {it.spec.name: it for it in self._frame.services.jobs.calendars(caller)}
        holidays = typed.chosen("business_days.calendars")
        specs = tuple(it.spec for name, it in available.items() if name in holidays)
        week = typed.get("business_days.week").strip()[:64] or BusinessDays().week
        for line in lines:
            try:
                expr = to_cron(as_typed(line))
                answer = self._frame.services.jobs.preview(
                    expr,
                    timezone,
                    n=PREVIEW_TIMES,
                    dst=dst or "cron",
                    business=business_calendar(week, specs),
                )
                upcoming = next_times(answer["times"], timezone, now)
                answers.append({"line": line, "expr": expr, "next": upcoming, **answer})
            except Invalid as error:
                problems.extend(error.errors)
        times = {at: instant(at) for answer in answers for at in answer["times"]}
        names = typed.chosen("calendars")
        chosen = [available[name] for name in names if name in available]
        closing = {
            at: name for at, when in times.items() if when and (name := closed_by(chosen, when))
        }
        return {
            "previews": answers,
            "upstream": fields.get("after", ()),
            "closing": closing,
            "preview_problems": list(dict.fromkeys(problems)),
            "where": None if fields["heartbeat"] else await self._placement(caller, fields),
            "alerts": self._alerts(request, typed),
            "crowd": None if fields["heartbeat"] else await self._busy_minute(caller, answers),
            "is_heartbeat": fields["heartbeat"],
            "preview_warnings": await self._dependency_warnings(caller, fields),
        }

    async def _placement(self, caller: Caller, fields: dict[str, Any]) -> Report | None:
        """Return the matching nodes, unless “Run on” already says all about them."""
        asked = _placement_fields(fields)
        report = await self._frame.services.jobs.checks.validate(caller, JobFields(body=asked))
        target = fields["target"]
        expected = len(target["nodes"] or self._frame.services.replica.state.nodes)
        has_remark = not report.placement.endswith(("match", "matches"))
        is_obvious = len(report.matching_nodes) == expected and not target.get("labels")
        return report if report.placement and (has_remark or not is_obvious) else None

    async def _dependency_warnings(self, caller: Caller, fields: dict[str, Any]) -> list[str]:
        if not fields.get("after"):
            return []
        asked = {name: fields[name] for name in _DEPENDENCY_FIELDS if name in fields}
        verdict = await self._frame.services.jobs.checks.validate(caller, JobFields(body=asked))
        return verdict.warnings

    async def _busy_minute(
        self, caller: Caller, answers: list[dict[str, Any]]
    ) -> BusyMinute | None:
        """Suggest spreading if the job's next run falls in a busy minute."""
        expr = answers[0]["expr"] if len(answers) == 1 else ""
        first = instant(answers[0]["times"][0]) if expr and answers[0]["times"] else None
        if first is None or spread(expr) == expr:
            return None
        ahead = await self._frame.services.get(TimelineService).ahead(caller, TimelineQuery())
        since = instant(ahead.since)
        minute = int((first - since).total_seconds()) // 60 if since else -1
        planned = ahead.minutes[minute] if 0 <= minute < len(ahead.minutes) else 0
        return BusyMinute(planned, spread(expr)) if planned >= BUSY_MINUTE_RUNS else None


async def _submitted(request: web.Request) -> Typed:
    """Read the form. An uploaded script overrides the text box. Raises TooLarge."""
    post = await form_of(request)
    typed = typed_from_post((k, v) for k, v in post.items() if isinstance(v, str))
    upload = post.get("script_file")
    if isinstance(upload, Upload):
        if upload.size > SCRIPT_BYTES_MAX:
            message = f"{upload.filename} is larger than {SCRIPT_BYTES_MAX // 2**20} MiB"
            typed.problems.append(FieldError("script_file", message))
        else:
            load_script_file(typed, upload.data, upload.filename)
    apply_url_template(typed)
    return typed


async def _url_script(request: web.Request) -> web.Response:
    """Return the script for the fields of the URL template, or their errors."""
    post = await form_of(request)
    typed = typed_from_post((k, v) for k, v in post.items() if isinstance(v, str))
    try:
        return web.json_response({"script": url_template.script_from(typed.values)})
    except Invalid as error:
        errors = (f"{url_template.TITLES[it.field]}: {it.message}." for it in error.errors)
        return web.json_response({"error": " ".join(errors)})


async def _uploaded_script(request: web.Request) -> web.Response:
    """Return the editor's values for an uploaded file, or the reason why it is rejected."""
    typed = await _submitted(request)
    if typed.problems:
        return web.json_response({"error": typed.problems[0].message})
    return web.json_response({"values": typed.values, "notes": typed.notes})


def _overriding(caller: Caller, typed: Typed) -> Caller:
    """Return the caller with the form's override reason. An invalid one becomes a form error."""
    try:
        return caller.overriding(typed.get("override"))
    except Invalid as error:
        typed.problems.extend(error.errors)
        return caller


def _next_page(typed: Typed, job_page: str) -> str:
    """Return the form's `next` path with `{job}` filled in, or else the job's page."""
    path = typed.get("next").replace("{job}", job_page.removeprefix("/jobs/"))
    return local_path(path, job_page)


def _errors_of(report: Report) -> list[FieldError]:
    return [FieldError(error.field, error.message) for error in report.errors]


def _all_errors(typed: Typed, report: Report) -> list[FieldError]:
    """Return the form's parse errors, and the validation errors of its other fields."""
    unread = {problem.field for problem in typed.problems}
    return [*typed.problems, *(it for it in _errors_of(report) if it.field not in unread)]


def _saved(job: JobAnswer, typed: Typed) -> str:
    chosen = "; ".join(expr for line, expr in schedules(typed) if expr != line)
    schedule = [f"The schedule is stored as {chosen}"] if chosen else []
    return " ".join((f"Saved as version {job.version}.", *typed.notes, *schedule))


def _placement_fields(fields: dict[str, Any]) -> dict[str, Any]:
    """Return the fields that decide which nodes can run a job."""
    found: dict[str, Any] = {
        name: fields[name] for name in ("target", "tags", "secrets") if name in fields
    }
    if (container := fields.get("container", {})).get("image"):
        placing = ("image", "volumes", "network_name")
        found["container"] = {name: container[name] for name in placing if name in container}
    return found
