"""The pages that list, show, edit and sync git sources."""

from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.domain.source_model import SourceSpec, short_commit
from croncord.errors import Conflict, FieldError, Invalid
from croncord.features.sources import display
from croncord.features.sources import operations as ops
from croncord.features.sources.git_remote import contains_password
from croncord.features.sources.plan_excerpt import excerpt
from croncord.features.sources.service import SourceService
from croncord.operations import ReadInput
from croncord.service import Caller
from croncord.text.format import count
from croncord.text.parsing import parse_list, parse_seconds, quoted
from croncord.web import auth
from croncord.web.forms import Form
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import (
    NO_FORM,
    RejectedForm,
    digest_of,
    paged,
    require_unchanged,
    settings_form,
    text_of,
)
from croncord.web.pages.settings_nav import SettingsLink

HERE: Final = "/sources"
_NEW: Final = "/new-source"
"""Not below HERE, where it would hide a source named `new`."""
_TEXTS: Final = ("repository", "branch", "path", "known_hosts", "ssh_key")
_LISTS: Final = ("exclude", "tags", "run_as", "run_on")
_SWITCHES: Final = ("manual", "prune", "remove_credential")
_NUMBERS: Final = (
    ("every_seconds", parse_seconds, "must be a duration such as 60s or 5m"),
    ("prune_limit", int, "must be a whole number"),
)


class SourcePages:
    """Handlers for `/sources` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._sources = frame.services.get(SourceService)

    def routes(self) -> list[web.RouteDef]:
        one = f"{HERE}/{{source}}"
        return [
            web.get(HERE, self.index),
            web.get(_NEW, self.editor),
            settings_form(self.editor, _NEW, "source", self.create),
            web.get(one, self.show),
            web.get(f"{one}/edit", self.editor),
            settings_form(self.editor, f"{one}/edit", "source", self.save),
            settings_form(self.show, f"{one}/sync", "source", self.sync),
            settings_form(self.show, f"{one}/delete", "source", self.delete),
        ]

    async def index(self, request: web.Request) -> web.Response:
        sources = await self._sources.list_sources(auth.caller(request), ReadInput(stale="allow"))
        context = paged(request, HERE, sources.items) | {
            "display": display,
            "short_commit": short_commit,
        }
        return await self._frame.page(request, "sources.html", context)

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        source = await self._source(request)
        context = paged(request, f"{HERE}/{source.name}", source.jobs) | {
            "source": source,
            "plan": source.plan and excerpt(source.plan),
            "notes": _plan_notes(source),
            "offers_takeover": auth.caller(request).may("admin") and _has_conflict(source),
            "display": display,
            "short_commit": short_commit,
            "form": form,
        }
        return await self._frame.page(request, "source.html", context, status=form.status)

    async def editor(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        auth.caller(request).require("admin")
        source = await self._source(request) if "source" in request.match_info else None
        values = (
            _rejected_values(form) if form.error else _values(source or SourceSpec(repository=""))
        )
        context = {"source": source, "values": values, "form": form, "seen": _digest(source)}
        return await self._frame.page(request, "source_form.html", context, status=form.status)

    async def create(self, caller: Caller, post: Form) -> web.Response:
        name = text_of(post, "source")
        if any(
            it.name == name for it in (await self._sources.list_sources(caller, ReadInput())).items
        ):
            raise Conflict(f"source {name} already exists", hint="Choose another name.")
        return await self.save(caller, post)

    async def save(self, caller: Caller, post: Form) -> web.Response:
        name = text_of(post, "source")
        if "seen" in post:
            stored = await self._sources.get(caller, ops.SourceQuery(source=name))
            require_unchanged(post, _digest(stored), "this source")
        await self._sources.put(caller, ops.SourceDefinition(source=name, body=_body(post)))
        return see_other(f"{HERE}/{name}", f"Source {name} saved.")

    async def sync(self, caller: Caller, post: Form) -> web.Response:
        body = ops.SyncBody(
            expect_commit=text_of(post, "expect_commit"),
            allow_deletes=bool(post.get("allow_deletes")),
            reset=bool(post.get("reset")),
            take_over=bool(post.get("take_over")),
        )
        name = text_of(post, "source")
        result = await self._sources.sync(caller, ops.SyncRequest(source=name, body=body))
        changed = count(sum(it.change != "unchanged" for it in result.plan.items), "job")
        return see_other(
            f"{HERE}/{name}",
            f"Synced commit {short_commit(result.source.commit)}: {changed} changed.",
        )

    async def delete(self, caller: Caller, post: Form) -> web.Response:
        name = text_of(post, "source")
        await self._sources.delete(caller, ops.SourceRef(source=name))
        return see_other(HERE, f"Source {name} deleted. Its jobs remain and can be edited.")

    async def _source(self, request: web.Request) -> ops.SourceView:
        query = ops.SourceQuery(source=request.match_info["source"], stale="allow")
        return await self._sources.get(auth.caller(request), query)


def _plan_notes(source: ops.SourceView) -> list[str]:
    """Return the plan's notes, except the reason for a hold if the source's message has all of it."""
    notes = source.plan.notes if source.plan else ()
    _, held, reason = source.message.partition(" is held because ")
    return [it for it in notes if not (held and f"{held}{reason}." in it)]


def _has_conflict(source: ops.SourceView) -> bool:
    errors = source.plan.errors if source.plan else []
    return any(it.status == Conflict.status for it in errors)


def _digest(source: ops.SourceView | None) -> str:
    names = (*_TEXTS, *_LISTS, *_SWITCHES, *(it[0] for it in _NUMBERS))
    return digest_of([getattr(source, name, None) for name in names])


def _values(source: SourceSpec | ops.SourceView) -> dict[str, Any]:
    values = msgspec.structs.asdict(source)
    lists = {name: ", ".join(quoted(it, ",") for it in values[name]) for name in _LISTS}
    return values | lists | {"every_seconds": f"{source.every_seconds}s"}


def _rejected_values(form: RejectedForm) -> dict[str, Any]:
    """Return the input to show again, without credentials."""
    hidden = {"password", "ssh_key"}
    if contains_password(text_of(form.post, "repository")):
        hidden.add("repository")
    return {name: value for name, value in form.post.items() if name not in hidden}


def _body(post: Form) -> ops.SourceBody:
    body: dict[str, Any] = {name: text_of(post, name) for name in _TEXTS}
    body |= {name: parse_list(text_of(post, name)) for name in _LISTS}
    body |= {name: bool(post.get(name)) for name in _SWITCHES}
    for name, parse, message in _NUMBERS:
        try:
            body[name] = parse(text_of(post, name))
        except ValueError:
            raise Invalid([FieldError(name, message)]) from None
    return read_fields(ops.SourceBody, body | {"password": str(post.get("password", ""))})


PAGES = (SourcePages,)
SETTINGS = (
    SettingsLink(
        55, "Git sources", HERE, "Repositories that define jobs", lambda it: it.may_some_job("plan")
    ),
)
