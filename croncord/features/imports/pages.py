"""The import page: preview and import jobs from the files of other schedulers."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.errors import CronCordError, FieldError, Invalid
from croncord.features.imports.crontab import CRONS
from croncord.features.imports.operations import ImportWish
from croncord.features.imports.service import JOBS_MAX, ImportResult, ImportService
from croncord.features.imports.systemd.listing import is_unit_name, join_files
from croncord.schedule import zone_names
from croncord.text.files import decode_text
from croncord.text.parsing import parse_list, parse_pairs
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.forms import FILES_BYTES_MAX, Upload, form_of
from croncord.web.pages.frame import Frame

KINDS: Final = (
    ("", "Detect automatically"),
    ("crontab", "User crontab"),
    ("system-crontab", "System crontab (with a user column)"),
    ("systemd", "systemd timers"),
    ("cronicle", "Cronicle export"),
    ("dkron", "Dkron jobs"),
    ("toml", "Job file (TOML)"),
    ("json", "Job file (JSON)"),
)
_TEXTS: Final = (
    *("text", "file", "kind", "user", "node", "cron", "timezone", "prefix"),
    *("tags", "labels", "without"),
)
_RARE: Final = ("kind", "cron", "without", "prefix", "tags", "labels")
"""These fields are folded away, unless one has a value or the import was rejected."""
_LONGEST: Final = 500
_TO_DO: Final = {"create": "new", "update": "will be updated", "unchanged": "unchanged"}
_DONE: Final = {"create": "created", "update": "updated", "delete": "deleted"}


class ImportPage:
    """Handlers for `/jobs/import`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/jobs/import", self.new), web.post("/jobs/import", self.submit)]

    async def new(self, request: web.Request) -> web.Response:
        auth.caller(request).require_some_job("edit")
        zone = self._frame.choices(request).zone
        typed = dict.fromkeys(_TEXTS, "") | {"timezone": zone, "paused": False}
        return await self._form(request, typed)

    async def submit(self, request: web.Request) -> web.Response:
        """Preview the import, create the selected jobs, or return to the form."""
        caller = auth.caller(request)
        post = await form_of(request)
        caller.require_some_job("edit")
        typed: dict[str, Any] = {name: str(post.get(name, "")) for name in _TEXTS}
        typed["paused"] = bool(post.get("paused"))
        then = post.get("then")
        try:
            _take_uploads(typed, [it for it in post.getall("upload", []) if isinstance(it, Upload)])
            if then == "back":
                return await self._form(request, typed)
            import_request = _import_request(
                typed, post.getall("job", []) if then == "make" else None
            )
            previewed = _previewed(post.get("versions", "")) if then == "make" else None
            found = await self._frame.services.get(ImportService).run(
                caller, import_request, previewed
            )
        except CronCordError as error:
            return await self._form(request, typed, error)
        return await self._found(request, typed, found, is_done=not import_request.dry_run)

    async def _found(
        self, request: web.Request, typed: Mapping[str, Any], found: ImportResult, *, is_done: bool
    ) -> web.Response:
        """Show the planned or actual result for each item."""
        items = [it for it in found.answer.items if it.job or it.refused or it.notes]
        context = {
            "typed": typed,
            "found": found.answer,
            "versions": msgspec.json.encode(found.versions).decode(),
            "items": items,
            "is_done": is_done,
            "made": sum(it.done for it in items),
            "refused": sum(bool(it.refused) for it in items),
            "blocked": sum(bool(it.cannot_run) for it in items),
            "can_choose": any(_may_choose(it.change, it.refused) for it in items),
            "may_choose": _may_choose,
            "shown": _shown,
            "change_labels": _DONE if is_done else _TO_DO,
        }
        return await self._frame.page(request, "import_found.html", context)

    async def _form(
        self, request: web.Request, typed: Mapping[str, Any], error: CronCordError | None = None
    ) -> web.Response:
        errors: dict[str, list[str]] = {}
        for field_error in invalid_fields(error):
            name = field_error.field if field_error.field in _TEXTS else ""
            errors.setdefault(name, []).append(field_error.message)
        nodes = await self._frame.services.cluster.nodes(stale=True)
        context = {
            "typed": typed,
            "error": error,
            "errors": errors,
            "shows_rare_fields": bool(error) or any(typed[name] for name in _RARE),
            "kinds": KINDS,
            "crons": [
                ("", "Detect automatically"),
                *((key, cron.name) for key, cron in CRONS.items()),
            ],
            "nodes": [(node.name, node.name) for node in nodes],
            "zones": zone_names(),
            "jobs_max": JOBS_MAX,
        }
        status = error.status if error else 200
        return await self._frame.page(request, "import.html", context, status=status)


def _import_request(typed: Mapping[str, Any], chosen: Sequence[object] | None) -> ImportWish:
    """Build the import request, a dry run if `chosen` is None. Raises Invalid."""
    try:
        labels = parse_pairs(typed["labels"])
    except ValueError as error:
        raise Invalid([FieldError("labels", str(error))]) from None
    lists = {name: parse_list(typed[name]) for name in ("tags", "without")}
    fields = {**typed, **lists, "labels": labels}
    return read_fields(ImportWish, {**fields, "jobs": chosen, "dry_run": chosen is None})


def _previewed(field: object) -> dict[str, int]:
    """Read the job versions of the preview."""
    try:
        return msgspec.json.decode(str(field).encode(errors="replace"), type=dict[str, int])
    except msgspec.DecodeError:
        error = FieldError("versions", "the form is damaged")
        raise Invalid([error], hint="Preview the import again.") from None


def _may_choose(change: str | None, refused: str) -> bool:
    return change in _DONE and not refused


def _shown(value: object) -> str:
    """Format a field value as in a job file."""
    text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
    return text[:_LONGEST] or "none"


def _take_uploads(typed: dict[str, Any], uploads: Sequence[Upload]) -> None:
    """Replace the text with one file or several systemd units. Raises Invalid."""
    if not uploads:
        return
    if sum(it.size for it in uploads) > FILES_BYTES_MAX:
        name = uploads[0].filename if len(uploads) == 1 else "the upload"
        raise Invalid(
            [FieldError("text", f"{name} is larger than 2 MiB")],
            hint="To import a larger file, use `croncord import`.",
        )
    files = [(it.filename[:255], decode_text(it.data, "text")) for it in uploads]
    name, text = files[0]
    typed["text"] = join_files(files) if len(files) > 1 or is_unit_name(name) else text
    typed["file"] = name


PAGES = (ImportPage,)
LINKS = (
    ("Import jobs", "/jobs/import", "operator", "crontab systemd timer cronicle dkron migrate"),
)
