"""The page that lists, saves, checks and deletes secrets."""

from typing import Final

from aiohttp import web

from croncord.features.secrets.operations import SecretCheck, SecretDefinition, SecretDeletion
from croncord.features.secrets.service import SecretService
from croncord.operations import Input
from croncord.service import Caller
from croncord.text.parsing import parse_list, trim_single_line
from croncord.web import auth
from croncord.web.forms import Form
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import NO_FORM, RejectedForm, paged, settings_form, text_of
from croncord.web.pages.settings.known_tags import KnownTags
from croncord.web.pages.settings_nav import SettingsLink

HERE: Final = "/settings/secrets"


class SecretPages:
    """Handlers for `/settings/secrets` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._secrets = frame.services.get(SecretService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(HERE, self.show),
            web.get("/settings/new-secret", self.editor),
            settings_form(self.editor, HERE, "new", self.put),
            web.post(f"{HERE}/{{name}}/check", self.check),
            settings_form(self.show, f"{HERE}/{{name}}/delete", "list", self.delete),
        ]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        secrets = await self._secrets.list_secrets(caller, Input())
        context = paged(request, HERE, secrets.items) | {
            "form": form,
            "is_admin": caller.may("admin"),
            "known_tags": await KnownTags.load(self._frame.services, caller),
        }
        return await self._frame.page(request, "secrets.html", context, status=form.status)

    async def editor(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        """Show the form that adds a secret, or replaces the one in `name`."""
        caller = auth.caller(request)
        caller.require("admin")
        context = {"form": form, "known_tags": await KnownTags.load(self._frame.services, caller)}
        return await self._frame.page(request, "secret_form.html", context, status=form.status)

    async def put(self, caller: Caller, post: Form) -> web.Response:
        value = trim_single_line(str(post.get("value", "")).replace("\r\n", "\n"))
        reference = text_of(post, "from")
        body = {
            "value": None if reference and not value else value,
            "from": reference or None,
            "tags": parse_list(str(post.get("tags", "")).strip()),
            "all_jobs": bool(post.get("all_jobs")),
        }
        name = str(post.get("name", "")).strip()
        secret = await self._secrets.put(caller, SecretDefinition(secret=name, body=body))
        jobs = f"jobs tagged {' or '.join(secret.tags)}" if secret.tags else "all jobs"
        advice = (
            "Select Check in its menu to test it." if reference else "New runs will use this value."
        )
        if secret.warning:
            advice = f"Warning: {secret.warning}."
        return see_other(HERE, f"Secret {name} saved for {jobs}. {advice}")

    async def check(self, request: web.Request) -> web.Response:
        check = SecretCheck(secret=request.match_info["name"])
        report = await self._secrets.check(auth.caller(request), check)
        return await self._frame.page(request, "secret_check.html", {"report": report})

    async def delete(self, caller: Caller, post: Form) -> web.Response:
        name = str(post["name"])
        force = bool(post.get("force"))
        await self._secrets.delete(caller, SecretDeletion(secret=name, force=force))
        return see_other(HERE, f"Secret {name} deleted.")


PAGES = (SecretPages,)
SETTINGS = (
    SettingsLink(
        20, "Secrets", HERE, "Passwords and keys for jobs", lambda it: it.may_some_job("edit")
    ),
)
