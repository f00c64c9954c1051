"""The run form: start a job with parameters, environment variables, a node or a start time."""

import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.jobs.credentials import MASKED
from croncord.domain.jobs.parameters import read_value
from croncord.domain.model import Parameter
from croncord.errors import FieldError, Invalid
from croncord.operations.jobs import JobAnswer
from croncord.operations.runs import RunView
from croncord.service.auth.rbac import Caller
from croncord.service.lookup import find_job
from croncord.service.runs.input_files import Files
from croncord.service.state_client import require_startable
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.forms import Form, files_of, form_of
from croncord.web.pages.auth.resubmit import LACKS, SECRET
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.runs.date_use import job_uses_dates
from croncord.web.pages.submission import SUBMISSION, once_per_submission
from croncord.web.pages.time_range import for_job
from croncord.web.query import job_path

_VARIABLE: Final = "environment."
_PARAMETER: Final = "parameters."
_LOCAL_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d)?")
_OPTIONS: Final = frozenset({"run", "continue", "node", "at", "business_date"})
"""Query parameters of the form itself."""
_NOT_IN_LINKS: Final = frozenset({"secret", "file"})
_SHOWN_MAX: Final = 20


class StartFormPage:
    """Handlers for `/jobs/{job}/run`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/jobs/{job}/run", self.ask), web.post("/jobs/{job}/run", self.run)]

    async def ask(self, request: web.Request) -> web.Response:
        """Show the form, prefilled from the URL or an earlier run, but never with secrets.

        The earlier run is `?run=`, or `?continue=` to rerun its workflow from that step.
        """
        caller = auth.caller(request)
        query = request.query
        job = await self._frame.services.jobs.get(caller, request.match_info["job"])
        caller.require_job("run", job.tags)
        require_startable(find_job(self._frame.services.replica.state, caller, job.id).spec)
        given = dict(query)
        part = query.get("continue", "")
        no_dependents = False
        day = ""
        node = ""
        if earlier := part or query.get("run", ""):
            run = await self._frame.services.runs.get(caller, earlier)
            given, no_dependents = run.environment | given, not run.fire_dependents
            node = run.target
            day = run.business_date or ""
        values = {name: given.get(name, value) for name, value in job.environment.items()}
        parameter_values = {it.name: given.get(it.name, it.default) for it in job.parameters}
        if "business_date" not in values | parameter_values:
            day = query.get("business_date", day)
        errors = [
            *link_errors(job, query),
            *(
                FieldError(_PARAMETER + name, it)
                for name, it in read_values(job, parameter_values)[1].items()
            ),
        ]
        return await self._form(
            request,
            job,
            values=values,
            parameter_values=parameter_values,
            node=query.get("node", node),
            when=query.get("at", ""),
            when_zone=job.timezone,
            day=day,
            part=part,
            like=query.get("run", ""),
            no_dependents=no_dependents,
            error=Invalid(errors) if errors else None,
        )

    async def run(self, request: web.Request) -> web.Response:
        """Start the job, now or at the given time, and redirect to the run."""
        caller = auth.caller(request)
        post = await form_of(request)
        # The ID identifies the job even if another job takes its name while the form is open.
        jobs = self._frame.services.jobs
        ref = str(post.get("job_id") or request.match_info["job"])
        values = _given(post, _VARIABLE)
        typed = _given(post, _PARAMETER) | _given(post, SECRET)
        node = str(post.get("node", ""))
        part = str(post.get("continue", ""))
        when = str(post.get("at", ""))
        day = str(post.get("business_date", ""))
        like = str(post.get("run", ""))
        files = files_of(post, _PARAMETER)
        no_dependents = bool(post.get("no_dependents"))
        job = await jobs.get(caller, ref)
        zone = str(post.get("zone") or job.timezone)
        own = job.environment if values else {}
        changed = {name: value for name, value in values.items() if own.get(name) != value}
        parameter_values = _parameter_values(job, typed, keeps_secrets=bool(like or part))
        if not (typed or files or like or part) and needs_values(job):
            return see_other(f"{job_path(job.name, job.id)}/run")
        # The value of an earlier run can differ from the default behind the same mask.
        defaults = {} if like else {it.name: it.default for it in job.parameters}
        try:
            _require_all(str(post.get(LACKS, "")).split())
            if part:
                return await self._rerun_step(
                    caller, part, values=values, parameter_values=parameter_values, files=files
                )
            with once_per_submission(request, post) as repeated:
                run = await jobs.run(
                    caller,
                    ref,
                    environment=changed,
                    parameters=_without_masked(parameter_values, defaults),
                    files=files,
                    like=like,
                    node=node,
                    at=for_job(when, zone, job.timezone),
                    business_date=day,
                    fire_dependents=not no_dependents,
                    wait_for=not post.get("no_wait_for"),
                )
        except Invalid as error:
            return await self._form(
                request,
                job,
                values={**own, **values},
                parameter_values=parameter_values,
                node=node,
                when=when,
                when_zone=zone,
                day=day,
                part=part,
                like=like,
                no_dependents=no_dependents,
                error=error,
            )
        return see_other(f"/runs/{run.id}", repeated)

    async def _rerun_step(
        self,
        caller: Caller,
        part: str,
        *,
        values: Mapping[str, str],
        parameter_values: Mapping[str, str],
        files: Files,
    ) -> web.Response:
        """Rerun a workflow from a step."""
        services = self._frame.services
        earlier = (await services.runs.get(caller, part)).environment
        environment = {**earlier, **values}
        keeps_masked = environment == earlier and any(MASKED in it for it in earlier.values())
        run = await services.reruns.resume(
            caller,
            part,
            environment=None if keeps_masked else environment,
            parameters=_without_masked(parameter_values, earlier),
            files=files,
        )
        return see_other(f"/flows/{run.id}", retry_message(run))

    async def _form(
        self,
        request: web.Request,
        job: JobAnswer,
        *,
        values: Mapping[str, str],
        parameter_values: Mapping[str, str],
        node: str,
        when: str,
        when_zone: str,
        day: str,
        part: str,
        like: str,
        no_dependents: bool,
        error: Invalid | None = None,
    ) -> web.Response:
        errors: dict[str, list[str]] = {}
        for field_error in invalid_fields(error):
            errors.setdefault(field_error.field, []).append(field_error.message)
        services = self._frame.services
        kept = {}
        kept_secrets: list[str] = []
        if part or like:
            earlier = await services.runs.get(auth.caller(request), part or like, stale=True)
            kept = earlier.given
            kept_secrets = earlier.secrets if earlier.job_id == job.id else []
        state = services.replica.state
        is_submitted = request.method == "POST"
        post = await form_of(request)
        valid, invalid = read_values(job, parameter_values)
        nodes = await services.cluster.nodes(stale=True)
        titles = {f"{_PARAMETER}{it.name}": it.title or it.name for it in job.parameters}
        if not services.jobs.checks.may_set_variables(auth.caller(request), job.id):
            values = {}
        context = {
            "job": job,
            "parameters": job.parameters,
            "asked": {**parameter_values, **valid},
            "invalid": invalid,
            "is_submitted": is_submitted,
            "cleared": _cleared(job, post),
            "kept_secrets": kept_secrets,
            "is_local_time": _is_local_time(when),
            "values": values,
            "node": node,
            "when": when,
            "when_zone": when_zone,
            "day": day,
            "uses_dates": job_uses_dates(state, find_job(state, auth.caller(request), job.id).spec),
            "is_date": not day or _is_local_time(f"{day}T00:00"),
            "part": part,
            "like": like,
            "no_dependents": no_dependents,
            "no_wait_for": post.get("no_wait_for"),
            "submission": post.get(LACKS) and post.get(SUBMISSION),
            "has_downstream": services.jobs.checks.has_downstream(auth.caller(request), job.name),
            "kept": kept,
            "nodes": [it.name for it in nodes],
            "error": error,
            "errors": errors,
            "titles": titles | {f"{_VARIABLE}{name}": name for name in values},
        }
        status = error.status if error and is_submitted else 200
        return await self._frame.page(request, "run_with.html", context, status=status)


def retry_message(rerun: RunView) -> str:
    """Describe the rerun of a step. A second request for it returns the first rerun."""
    if rerun.finished_at:
        state = rerun.state.replace("_", " ")
        return f"The rerun of this {rerun.job} run has already finished: {state}."
    return f"Rerunning {rerun.job}. Its downstream jobs will run next."


def needs_values(job: JobAnswer) -> bool:
    """Return whether the job has a required parameter that the user must fill in."""
    return any(it.required and not it.default and it.kind != "boolean" for it in job.parameters)


def _require_all(lacking: list[str]) -> None:
    """Raise Invalid for the fields that were cleared while the user signed in again."""
    if lacking:
        fields = [
            _PARAMETER + name.removeprefix(_PARAMETER).removeprefix(SECRET) for name in lacking
        ]
        raise Invalid(
            [
                FieldError(field, "was cleared when you signed in; enter it again")
                for field in fields
            ]
        )


def _cleared(job: JobAnswer, post: Form) -> set[str]:
    """Return the secret and file parameters that the user filled in. No page can show them again."""
    filled = [*(name for name, value in post.items() if value), *str(post.get(LACKS, "")).split()]
    names = {it.partition(".")[2] for it in filled if it.startswith((_PARAMETER, SECRET))}
    return {it.name for it in job.parameters if it.kind in _NOT_IN_LINKS and it.name in names}


def _parameter_values(
    job: JobAnswer, typed: Mapping[str, str], *, keeps_secrets: bool
) -> dict[str, str]:
    """Return the values to submit; with `keeps_secrets`, an empty secret is left out."""
    kinds = {it.name: it.kind for it in job.parameters}
    # A single line with a trailing line break, from pasting or Enter, is still one line.
    values = {
        name: text if "\n" in text.rstrip("\n") else text.rstrip("\n")
        for name, text in typed.items()
    }
    return {
        name: value
        for name, value in values.items()
        if value or not (keeps_secrets and kinds.get(name) == "secret")
    }


def _without_masked(values: Mapping[str, str], shown: Mapping[str, str]) -> dict[str, str]:
    """Leave out the values that the form showed masked and the user left, so the real ones apply."""
    return {name: it for name, it in values.items() if MASKED not in it or it != shown.get(name)}


def _is_local_time(text: str) -> bool:
    """Return whether a `datetime-local` input can hold the text. Browsers drop other values."""
    try:
        return not text or bool(_LOCAL_TIME.fullmatch(text) and datetime.fromisoformat(text))
    except ValueError:
        return False


def _given(post: Mapping[str, Any], prefix: str) -> dict[str, str]:
    """Return the text fields that start with `prefix`. The last of repeated fields wins."""
    return {
        name.removeprefix(prefix): str(value).replace("\r\n", "\n")
        for name, value in post.items()
        if name.startswith(prefix) and isinstance(value, str)
    }


def link_errors(job: JobAnswer, query: Mapping[str, str]) -> Iterator[FieldError]:
    """Yield an error for each name in the link that the form cannot fill in."""
    kinds = {it.name: it.kind for it in job.parameters}
    known = [*kinds, *job.environment]
    accepted = f"the job accepts {', '.join(known)}" if known else "the job has no parameters"
    for name in [it for it in query if it not in known and it not in _OPTIONS][:_SHOWN_MAX]:
        yield FieldError("", f"The link sets the unknown parameter {name[:64]!r}; {accepted}.")
    for name, kind in kinds.items():
        if kind in _NOT_IN_LINKS and query.get(name) and name not in _OPTIONS:
            yield FieldError(f"parameters.{name}", "cannot be set by a link; fill in this field")


def read_values(job: JobAnswer, given: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Return the valid values as the script gets them, and the error of each invalid one."""
    values = {}
    errors = {}
    for parameter in msgspec.convert(job.parameters, list[Parameter], from_attributes=True):
        if parameter.kind not in _NOT_IN_LINKS and (text := given.get(parameter.name)):
            try:
                values[parameter.name] = read_value(parameter, text)
            except ValueError as error:
                errors[parameter.name] = str(error)
    return values, errors
