"""The page that creates a join token and shows the commands for new nodes."""

import shlex
from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import ReadInput
from croncord.operations.join_tokens import USES_MAX, JoinTokenCreation, NewJoinToken
from croncord.protocol.join import VOTERS_WANTED
from croncord.service import Caller
from croncord.state.cluster.former_nodes import former_node
from croncord.text.parsing import pairs_text, parse_pairs
from croncord.web import auth
from croncord.web.charts import Quorum
from croncord.web.format import count
from croncord.web.forms import Form, form_of
from croncord.web.pages.cluster import quorum_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import NO_FORM, RejectedForm, text_of

HERE: Final = "/cluster/join-token"


class AddNodePage:
    """Handlers for the form and its result."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get(HERE, self.show), web.post(HERE, self.create)]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        if not caller.may("admin"):
            return see_other("/cluster")
        voters = await self._voters(caller)
        context = {
            "form": form,
            "role": form.post.get("role", "auto" if voters < 3 else "worker"),
            "uses_max": USES_MAX,
            "voting": voting_text(voters, 1),
        }
        return await self._frame.page(request, "add_node.html", context, status=form.status)

    async def create(self, request: web.Request) -> web.Response:
        """Create a join token and show the join commands, once only."""
        caller = auth.caller(request)
        post = await form_of(request)
        services = self._frame.services
        caller.require("admin")
        voters = await self._voters(caller)
        own_labels: dict[str, str] = {}
        try:
            wanted = self._replacement_from(post) if "name" in post else _token_from(post)
            if wanted.role != "worker":
                # The token cannot assign the labels, so the node sets them itself.
                own_labels, wanted = wanted.labels, msgspec.structs.replace(wanted, labels={})
            token = await services.join_tokens.create(caller, JoinTokenCreation(body=wanted))
        except (Invalid, Conflict) as error:
            return await self.show(
                request, RejectedForm("replace" if "name" in post else "node", error, post)
            )
        labels = (pairs_text({key: value}) for key, value in own_labels.items())
        context = {
            "token": token,
            "assigned_labels": pairs_text(token.labels),
            "label_options": "".join(f" --label={shlex.quote(it)}" for it in labels),
            "voting": voting_text(voters, token.uses) if token.role == "auto" else "",
            "replacement": "",
        }
        if token.replaces:  # the number of voters stays the same
            context |= {"voting": "", "replacement": token.replaces.summary(token)}
        return await self._frame.page(request, "join_command.html", context)

    def _replacement_from(self, post: Form) -> NewJoinToken:
        name = text_of(post, "name")
        if former_node(self._frame.services.replica.state, name) is None:
            raise Invalid([FieldError("name", f"the cluster has had no node named {name[:128]!r}")])
        return NewJoinToken(name=name, keeps_role=True)

    async def _voters(self, caller: Caller) -> int:
        return quorum_of(await self._frame.services.cluster.show(caller, ReadInput())).voters


def voting_text(voters: int, added: int) -> str:
    """Describe how more members change the quorum and the fault tolerance."""
    if voters >= VOTERS_WANTED:
        return f"The cluster already has {voters} voters. New members become observers, which do not vote."
    total = min(voters + added, VOTERS_WANTED)
    before = Quorum(voters, voters)
    after = Quorum(total, total)
    text = (
        f"With {count(added, 'more member')}, the cluster has {total} voters and needs {after.needed} of them to start runs. "
        f"It then tolerates {count(after.spare, 'voter failure')} (now: {before.spare})."
    )
    if total % 2 == 0:
        text += f" An even number of voters adds no fault tolerance, so plan for {total + 1}."
    if voters + added > total:
        text += " The other members become observers, which do not vote."
    return text


def _token_from(post: Form) -> NewJoinToken:
    fields: dict[str, Any] = {"role": text_of(post, "role") or "auto"}
    try:
        fields["labels"] = parse_pairs(text_of(post, "labels"))
    except ValueError as error:
        raise Invalid([FieldError("labels", str(error))]) from None
    for name in ("uses", "expires_seconds"):
        if text := text_of(post, name):
            fields[name] = int(text) if text.isdecimal() and len(text) < 10 else text
    return read_fields(NewJoinToken, fields)
