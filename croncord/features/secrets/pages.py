"""The secrets section of the settings page."""

from aiohttp import web

from croncord.features.secrets.operations import SecretDefinition, SecretDeletion
from croncord.features.secrets.service import SecretService
from croncord.operations import Input
from croncord.service import Caller
from croncord.text.parsing import parse_list
from croncord.web import auth
from croncord.web.pages.auth.settings import SETTINGS_SECTIONS, Post, RejectedForm, settings_form
from croncord.web.pages.frame import Frame, Part


class SecretPages:
    """Handlers for the forms of the section."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._secrets = frame.services.get(SecretService)

    def routes(self) -> list[web.RouteDef]:
        return [
            settings_form(self._frame, "/settings/secrets", "secrets", self.put),
            settings_form(self._frame, "/settings/secrets/{name}/delete", "secrets", self.delete),
        ]

    async def put(self, caller: Caller, post: Post) -> str:
        body = {
            "value": str(post.get("value", "")).replace("\r\n", "\n"),
            "tags": parse_list(str(post.get("tags", "")).strip()),
            "all_jobs": bool(post.get("all_jobs")),
        }
        name = str(post.get("name", "")).strip()
        secret = await self._secrets.put(caller, SecretDefinition(secret=name, body=body))
        jobs = f"jobs tagged {' or '.join(secret.tags)}" if secret.tags else "all jobs"
        return f"Secret {name} saved for {jobs}. New runs will use this value."

    async def delete(self, caller: Caller, post: Post) -> str:
        name, force = str(post["name"]), bool(post.get("force"))
        await self._secrets.delete(caller, SecretDeletion(secret=name, force=force))
        return f"Secret {name} deleted."


async def _section(frame: Frame, request: web.Request, form: RejectedForm) -> Part | None:
    caller = auth.caller(request)
    if not caller.may_some_job("edit"):
        return None
    secrets = await frame.services.get(SecretService).list_secrets(caller, Input())
    return "secrets.html", {"secrets": secrets.items, "form": form, "is_admin": caller.may("admin")}


PAGES = (SecretPages,)
SLOTS = {SETTINGS_SECTIONS: _section}
