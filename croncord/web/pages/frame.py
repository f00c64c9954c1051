"""Page rendering: templates, cluster status header, banners, preferences and CSRF token."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import cache, lru_cache, partial
from itertools import islice
from pathlib import Path
from types import ModuleType
from typing import Any, Final, Generic, TypeVar
from urllib.parse import quote, unquote

import aiohttp_jinja2
import jinja2
from aiohttp import web
from jinja2.ext import Extension
from jinja2.runtime import Context
from markupsafe import Markup

import croncord
from croncord.clock.pacing import checkpoint
from croncord.domain.auth.credentials import Role
from croncord.domain.jobs import field_table
from croncord.domain.model import Listing
from croncord.domain.runs.approval_text import quoted
from croncord.domain.runs.status_style import look
from croncord.errors import ScheduleError, Unauthenticated
from croncord.operations.jobs import JobAnswer
from croncord.operations.timeline import NextJob
from croncord.schedule import after_end_seconds, zone_info
from croncord.schedule.explain import every, explain_all
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import visibility_key
from croncord.service.cluster.service import ClusterService, Peer
from croncord.service.problems.kinds import KINDS
from croncord.service.problems.rows import ProblemRows, RowCount
from croncord.service.runs.retained import limit_text
from croncord.state.cluster.retention import retention_limits
from croncord.text.manual import reason_link
from croncord.text.printable import printable
from croncord.web import auth, charts, format  # noqa: A004  # the module's name says it best
from croncord.web.app_keys import is_refresh
from croncord.web.manual.library import Manual
from croncord.web.pages.assets import Assets
from croncord.web.pages.kept import MACROS, KeptTemplates, with_macros
from croncord.web.pages.navigation import MENU
from croncord.web.pages.settings_nav import CORE_SETTINGS, SettingsLink
from croncord.web.query import address, job_path
from croncord.web.request_origin import visit_of

THEME = "croncord_theme"
TIMES = "croncord_times"
KEYS = "croncord_keys"
ZONE = "croncord_zone"
NOTE = "croncord_note"
UNDO = "croncord_undo"
_YEAR_SECONDS = 365 * 86400
_NOTE_SECONDS = 60
_OTHERS = 8
_PIECES_AT_ONCE = 50
_UPSTREAM_NAMED = 3
_CONDITIONS = {"success": "succeeds", "failure": "fails", "always": "finishes"}
_INDENTATION = re.compile(r"^[ \t]+", re.MULTILINE)
_ADDRESS = re.compile(
    r"""(\s(?:href|src|action|formaction|data-log|data-lines|content)="(?:0;url=)?)(/|{{(.*?)}})"""
)
"""Matches a URL attribute in a template that starts with `/` or an expression."""
_CHOICES = {
    THEME: ("auto", "light", "dark"),
    TIMES: ("mine", "utc"),
    KEYS: ("on", "off"),
}
_COMMON: web.RequestKey[dict[str, Any]] = web.RequestKey("template_context", dict)
_REFERENCE: Final = re.compile(r'(?:{%-? *(?:extends|from|import|include) +|\bkept\()"([^"]+)"')


class TemplateCompiler:
    """Compiles each template on its first use, with all templates that it refers to.

    It uses a thread, because a large template would block the event loop for 100 ms.
    """

    def __init__(self) -> None:
        self._compiled: set[str] = set()
        self._lock = asyncio.Lock()

    async def get(self, environment: jinja2.Environment, name: str) -> jinja2.Template:
        if name not in self._compiled:
            async with self._lock:
                if name not in self._compiled:  # an earlier request of a burst may have done it
                    self._compiled |= await asyncio.to_thread(_compile, environment, name)
        return environment.get_template(name)


def _compile(environment: jinja2.Environment, name: str) -> set[str]:
    assert environment.loader is not None, "templates are files of the package"
    done: set[str] = set()
    todo = {name, MACROS}
    while todo:
        done.add(current := todo.pop())
        environment.get_template(current)
        source, _, _ = environment.loader.get_source(environment, current)
        todo |= {*_REFERENCE.findall(source)} - done
    return done


class TemplatePreprocessor(Extension):
    """Jinja extension that strips indentation and adds the public path prefix to URLs."""

    def preprocess(self, source: str, name: str | None, filename: str | None = None) -> str:  # noqa: ARG002 - as jinja2 calls it
        return _ADDRESS.sub(_below_root, _INDENTATION.sub("", source))


def _below_root(found: re.Match[str]) -> str:
    before, url_start, expression = found.groups()
    if url_start == "/":
        return f"{before}{{{{ root }}}}/"
    return f"{before}{{{{ ({expression})|below(root) }}}}"


def below(path: str, root: str) -> str:
    """Add the path prefix `root` to a local path. Return other URLs unchanged."""
    return f"{root}{path}" if root and path.startswith("/") else path


def setup_templates(app: web.Application, feature_folders: Iterable[Path]) -> None:
    """Set up the Jinja environment and its filters."""
    filters: dict[str, Callable[..., Any]] = {
        "duration": format.duration,
        "bytes": format.byte_size,
        "offset": format.offset_words,
        "look": look,
        "reason": format.reason_words,
        "quoted": quoted,
        "linked": format.linked,
        "printable": printable,
        "sentence": sentence,
        "local_times": local_times,
        "commands": commands,
        "notification_kind": format.notification_kind,
        "schedule_words": schedule_words,
        "every": every,
        "after_end_seconds": after_end_seconds,
        "below": below,
        "reason_link": reason_link,
        "cached": cache,
    }
    environment = aiohttp_jinja2.setup(
        app,
        loader=jinja2.FileSystemLoader([Path(__file__).parents[1] / "templates", *feature_folders]),
        autoescape=True,
        auto_reload=False,
        trim_blocks=True,
        lstrip_blocks=True,
        undefined=jinja2.StrictUndefined,
        extensions=[TemplatePreprocessor],
        filters=filters,
    )
    attribute_or_key = environment.getattr

    def key_or_attribute(obj: Any, attribute: str) -> Any:
        """Look up dict keys directly, avoiding the AttributeError that Jinja would catch first."""
        if type(obj) is dict and attribute in obj and not hasattr(obj, attribute):
            return obj[attribute]
        return attribute_or_key(obj, attribute)

    environment.getattr = key_or_attribute  # type: ignore[method-assign]  # setup takes no subclass


S = TypeVar("S")
Part = tuple[str, Mapping[str, Any]]
"""A template and its context."""


class Slot(Generic[S]):
    """A place on a core page that features can fill, about a subject such as the page's job.

    A feature's `SLOTS` maps it to `async def fill(frame, request, subject) -> Part | None`.
    """


LIST_FILTERS: Slot[Listing] = Slot()
"""Beside the filters of the job list and the run list."""

Link = tuple[str, str, Role, str]
"""An entry of the command palette: label, path, required role and other words that find it."""
Fill = Callable[["Frame", web.Request, Any], Awaitable[Part | None]]


class Frame:
    """Renders pages and gives their handlers access to the services."""

    def __init__(self, services: Services, features: Sequence[ModuleType]) -> None:
        self.services = services
        self.logs = services.logs
        self._fills: list[Mapping[Slot[Any], Fill]] = [getattr(it, "SLOTS", {}) for it in features]
        self.links: list[Link] = [link for it in features for link in getattr(it, "LINKS", ())]
        added = (link for it in features for link in getattr(it, "SETTINGS", ()))
        self.settings_links: list[SettingsLink] = sorted((*CORE_SETTINGS, *added))
        self.assets = Assets()
        self.manual = Manual()
        self._compiler = TemplateCompiler()

    def choices(self, request: web.Request) -> "Choices":
        if _CHOSEN not in request:
            request[_CHOSEN] = Choices(request.cookies)
        return request[_CHOSEN]

    async def page(
        self,
        request: web.Request,
        template: str,
        context: Mapping[str, Any] | None = None,
        *,
        status: int = 200,
    ) -> web.Response:
        """Render a full page. The flash message of the last action is shown once."""
        text = await self.render(request, template, await self._with_count(request, context or {}))
        response = web.Response(text=str(text), content_type="text/html", status=status)
        for name in (NOTE, UNDO):
            if name in request.cookies and not is_refresh(request):
                response.del_cookie(name, path="/")
        return response

    async def pulse(self, request: web.Request) -> web.Response:
        """Render only the header's count and the banner."""
        return self.fragment(request, "pulse_only.html", await self._with_count(request, {}))

    async def _with_count(self, request: web.Request, context: Mapping[str, Any]) -> dict[str, Any]:
        """Add the header's count of problems, unless the page lists them and has counted itself."""
        counted = context.get("problem_count")
        caller = signed_in(request)
        if counted is None:
            counted = await self.services.get(ProblemRows).count(caller) if caller else RowCount()
        return {**context, "problem_count": counted, "new_problems": counted.open}

    async def slot(self, request: web.Request, slot: Slot[S], subject: S) -> Markup:
        """Render what the features put into a slot."""
        parts = [await it[slot](self, request, subject) for it in self._fills if slot in it]
        texts = [await self.render(request, *part) for part in parts if part]
        return Markup().join(texts)

    async def render(
        self, request: web.Request, template: str, context: Mapping[str, Any] | None
    ) -> Markup:
        compiled = await self._compiler.get(aiohttp_jinja2.get_env(request.app), template)
        common = request.get(_COMMON)  # a page and its slots share it
        if common is None or common["caller"] is not signed_in(request):
            common = request[_COMMON] = self._common(request)
        pieces = compiled.generate({**common, **(context or {})})
        text: list[str] = []
        while batch := list(islice(pieces, _PIECES_AT_ONCE)):
            text += batch
            await checkpoint()
        return Markup("".join(text))  # noqa: S704 - rendered with autoescape

    def fragment(
        self,
        request: web.Request,
        template: str,
        context: Mapping[str, Any] | None = None,
        *,
        status: int = 200,
    ) -> web.Response:
        """Render a page fragment with the common template context."""
        merged = {**self._common(request), **(context or {})}
        return aiohttp_jinja2.render_template(template, request, merged, status=status)

    def kept(self, request: web.Request) -> KeptTemplates:
        """Return the renderer for rows and sections that many pages and users have in common."""
        environment = aiohttp_jinja2.get_env(request.app)
        return KeptTemplates(
            self.services.cache,
            environment,
            self._constants(request),
            self.services.clock.now(),
            partial(self._compiler.get, environment),
        )

    def _constants(self, request: web.Request) -> dict[str, Any]:
        """Return the part of the context that depends only on path prefix, time zone and date."""
        zone = self.choices(request).zone
        return {
            "root": visit_of(request).root,
            "zone": zone,
            "today": self.services.clock.now().astimezone(zone_info(zone)).date(),
            "asset": self.assets.url,
            "address": address,
            "job_path": job_path,
            "fmt": format,
            "job_fields": field_table,
            "charts": charts,
            "problem_kinds": KINDS,
        }

    def _common(self, request: web.Request) -> dict[str, Any]:
        caller = signed_in(request)
        now = self.services.clock.now()
        visit = visit_of(request)
        has_public_url = visit.is_public or bool(self.services.replica.state.notify_rule.public_url)
        common = {
            **self._constants(request),
            "kept": self.kept(request),
            "relative": lambda when: format.relative(when, now),
            "caller": caller,
            "visibility": caller and visibility_key(caller),
            "is_heartbeat_job": lambda job_id: (
                (job := self.services.replica.state.jobs.get(job_id)) and job.spec.heartbeat
            ),
            "may_run": lambda job_id: caller and self.services.runs.may_start(caller, job_id),
            "may_kill": lambda run_id: caller and self.services.runs.may_kill(caller, run_id),
            "has_hidden_upstream": lambda job_id: (
                caller and self.services.jobs.checks.has_hidden_upstream(caller, job_id)
            ),
            "blocking_dependents": lambda job_id: (
                caller and self.services.jobs.checks.blocking_dependents(caller, job_id)
            ),
            "csrf": auth.page_token(request, caller),
            "now": now,
            "retention_default": lambda name: limit_text(
                name, retention_limits(self.services.replica.state).by_field()[name]
            ),
            "feature_level": self.services.replica.state.level,
            "pulse": HeaderStatus(self.services.cluster, now, has_public_url=has_public_url),
            "main_menu": MENU,
            "settings_links": self.settings_links,
            "choices": self.choices(request),
            "here": request.path_qs,
            "path": request.path,
            "query": request.query,
            "note": "" if is_refresh(request) else unquote(request.cookies.get(NOTE, ""))[:3000],
            "undoable_deletion": request.cookies.get(UNDO, "")[:64],
            "croncord_version": croncord.__version__,
        }
        return with_macros(aiohttp_jinja2.get_env(request.app), common)


FRAME = web.AppKey("frame", Frame)


class Choices:
    """The browser's theme, time zone and shortcut preferences. Invalid cookies are ignored."""

    def __init__(self, cookies: Mapping[str, str]) -> None:
        self.theme = _one_of(THEME, cookies)
        self.times = _one_of(TIMES, cookies)
        self.keys = _one_of(KEYS, cookies)
        self.zone = "UTC" if self.times == "utc" else _known_zone(unquote(cookies.get(ZONE, "")))
        """The time zone of all pages."""


_CHOSEN: web.RequestKey[Choices] = web.RequestKey("choices", Choices)


def _one_of(name: str, cookies: Mapping[str, str]) -> str:
    value = cookies.get(name, "")
    return value if value in _CHOICES[name] else _CHOICES[name][0]


def _known_zone(name: str) -> str:
    try:
        zone_info(name)
    except ScheduleError:
        return "UTC"
    return name


class HeaderStatus:
    """Cluster status for the header and banners, from this node's local state."""

    def __init__(self, cluster: ClusterService, now: datetime, *, has_public_url: bool) -> None:
        self.has_public_url = has_public_url
        self.node, self.leader, self.has_leader, self.stale_seconds = cluster.freshness()
        peers = {peer.name: peer for peer in cluster.peers()}
        peers.setdefault(self.node, Peer(self.node, "", up=True))
        self.members = sorted(peers.values())
        self.up = sum(peer.up for peer in self.members)
        self.since = now - timedelta(seconds=self.stale_seconds)

    @property
    def others(self) -> list[Peer]:
        """A few other nodes to link to. Empty with a public URL: their addresses are internal."""
        if self.has_public_url:
            return []
        found = [peer for peer in self.members if peer.name != self.node and peer.http]
        return sorted(found, key=lambda peer: not peer.up)[:_OTHERS]


def signed_in(request: web.Request) -> Caller | None:
    """Return the signed-in caller, or None."""
    try:
        return auth.caller(request)
    except Unauthenticated:
        return None


def see_other(location: str, note: str = "", *, undo: str = "") -> web.Response:
    """Return a 303 redirect. The target page shows `note` once, as a flash message.

    `undo` is the ID of a deletion, for which the message then has an Undo button.
    """
    response = web.Response(status=303, headers={"Location": location})
    for name, value in ((NOTE, quote(note)), (UNDO, undo)):
        if value:
            response.set_cookie(
                name, value, max_age=_NOTE_SECONDS, path="/", httponly=True, samesite="Lax"
            )
    return response


def set_preference(response: web.Response, name: str, value: str) -> None:
    """Store a preference in a cookie, if the value is valid."""
    if value in _CHOICES.get(name, ()):
        response.set_cookie(name, value, max_age=_YEAR_SECONDS, path="/", samesite="Lax")


@jinja2.pass_context
def local_times(context: Context, message: str | None) -> str:
    """Show the times in a message of CronCord in the page's time zone. Not for users' text."""
    return format.on_clock(message or "", context["zone"])


def commands(message: str) -> Markup:
    """Show the CronCord commands that a message has in backticks as code."""
    parts = enumerate(re.split(r"`(croncord [^`]+)`", message))
    return Markup().join(Markup("<code>%s</code>") % it if n % 2 else it for n, it in parts)


@jinja2.pass_context
def sentence(context: Context, message: str) -> str:
    return format.sentence(local_times(context, message))


@jinja2.pass_context
def schedule_words(
    context: Context, job: JobAnswer | NextJob, *, is_hidden: bool | None = None
) -> str:
    """Describe a job's schedule in English. `H` is resolved from the job ID.

    A kept template must say whether the job has an upstream job that is hidden from the reader.
    """
    if isinstance(job, NextJob):
        return _words(tuple(job.schedule), job.id, timezone=job.timezone, on_boot=False)
    schedule = tuple(job.schedules)
    on_boot = job.target.on_boot
    if schedule == ("@manual",) and job.heartbeat:
        period = job.expect_within_seconds
        return f"A ping at least every {format.duration(period)}" if period else "Pings at any time"
    if schedule == ("@manual",) and not on_boot:
        if job.after:
            return _upstream_words(job)
        if is_hidden is None:
            is_hidden = context["has_hidden_upstream"](job.id)
        return "After a job that you cannot access" if is_hidden else "No schedule (runs on demand)"
    return _words(schedule, job.id, timezone=job.timezone, on_boot=on_boot)


def _upstream_words(job: JobAnswer) -> str:
    """Describe the upstream jobs: `After extract succeeds or cleanup fails`."""
    named = [f"{it.job} {_CONDITIONS[it.on]}" for it in job.after[:_UPSTREAM_NAMED]]
    if more := len(job.after) - len(named):
        named.append(format.count(more, "more upstream job"))
    return "After " + (" and " if job.after_mode == "all" else " or ").join(named)


_words = lru_cache(maxsize=20_000)(explain_all)


def utc_now_text(now: datetime) -> str:
    """Format a time for the HTML `datetime` attribute."""
    return now.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
