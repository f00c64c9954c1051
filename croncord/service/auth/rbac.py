"""Role-based access control (RBAC): the one place that evaluates roles, grants and scopes.

A *role* applies to everything unless the caller has *grants*. With grants, jobs and their runs and
logs are accessible only through a grant, and other resources (nodes, the cluster, calendars) are
read-only. A token's *scopes* restrict both. `visibility` decides which jobs a caller can read.
"""

from collections.abc import Collection
from dataclasses import dataclass, field, replace
from functools import cached_property
from types import MappingProxyType

from croncord.domain.auth.credentials import DEFAULT_JOB_USER, Grant, Role, Scope
from croncord.domain.auth.user_rights import UserRight, may_run_code, user_right
from croncord.domain.model import JobSpec
from croncord.domain.source_model import SOURCE_ACTOR
from croncord.errors import FieldError, Forbidden, Invalid
from croncord.service.auth.sessions import Session

OVERRIDE_MAX = 200
_RANK = MappingProxyType({"viewer": 0, "operator": 1, "admin": 2})
_SCOPE_ACTIONS = MappingProxyType(
    {
        "read": frozenset({"read"}),
        "plan": frozenset({"read", "plan"}),
        "run": frozenset({"read", "run"}),
        "approve": frozenset({"read", "approve"}),
        "edit": frozenset({"read", "plan", "edit"}),
        "admin": frozenset({"read", "plan", "run", "approve", "edit", "admin"}),
    }
)
"""The actions that each scope allows."""
_REQUIRED_ROLE: MappingProxyType[Scope, Role] = MappingProxyType(
    {
        "read": "viewer",
        "plan": "operator",
        "run": "operator",
        "approve": "operator",
        "edit": "operator",
        "admin": "admin",
    }
)
"""The minimum role for each action."""
_CHANGING_SCOPES: tuple[Scope, ...] = ("run", "approve", "edit")
_ACTS: MappingProxyType[Role, Scope] = MappingProxyType(
    {"viewer": "read", "operator": "edit", "admin": "admin"}
)
"""The scope that corresponds to each role, for resources that belong to no job."""


class UserForbidden(Forbidden):
    """The caller's grants do not allow the job's Unix user."""


@dataclass(frozen=True)
class Caller:
    """An authenticated user or API token.

    `name` includes the kind: `user:ada`, `token:deploy`. `csrf` is the token that a browser must
    send with each change; it is empty without a session cookie. `AccessService.confirm` uses
    `session` to revalidate the caller.
    """

    name: str
    role: Role
    address: str
    csrf: str = ""
    grants: tuple[Grant, ...] = ()
    scopes: tuple[Scope, ...] = ()
    token_user: str = ""
    """The user that the caller's API token belongs to."""
    session: Session | None = field(default=None, compare=False, repr=False)
    override: str = field(default="", compare=False)
    """The reason for which this request may change jobs that a source manages."""
    is_admin_sync: bool = False
    """The caller is a source, and an admin requested its sync."""
    is_adopting: bool = False
    """The request saves jobs as their hosts define them, which is no review of their edits."""
    is_at_level_7: bool = field(default=False, compare=False)
    """The cluster lacks `Rule.JOB_USERS`."""
    only_plans: bool = False
    """The scope `edit` is lent to it for a dry run."""

    def overriding(self, reason: str) -> "Caller":
        """Return the caller with a request's override reason, which may be empty. Raises Invalid."""
        reason = " ".join(reason.split())
        if len(reason) > OVERRIDE_MAX or not reason.isprintable():
            message = f"must be at most {OVERRIDE_MAX} printable characters"
            raise Invalid([FieldError("override", message)])
        return replace(self, override=reason)

    @cached_property
    def granted_tags(self) -> frozenset[str] | None:
        """The tags that the grants name; None if the caller is not limited to tags."""
        if not self.grants or not all(grant.tags for grant in self.grants):
            return None
        return frozenset(tag for grant in self.grants for tag in grant.tags)

    @property
    def has_admin_role(self) -> bool:
        """Whether the caller is an admin, whatever its scopes allow."""
        return self.role == "admin" and not self.grants

    @property
    def user(self) -> str:
        """The name of the user that the caller is, or whose token it is; empty if there is none."""
        return self.name.removeprefix("user:") if self.name.startswith("user:") else self.token_user

    @property
    def quota_name(self) -> str:
        """The name under which rate limits and queues count the caller: a user's tokens share one."""
        return f"user:{self.user}" if self.user else self.name

    @property
    def may_manage_tokens(self) -> bool:
        """Whether the caller is an admin or a user. A scope must not open the way to a wider one."""
        return self.may("admin") or (bool(self.user) and self._is_in_scope("admin"))

    def require_token_management(self) -> None:
        """Raise Forbidden unless `may_manage_tokens` is true."""
        if not self.may_manage_tokens:
            raise self._forbidden("admin", "admin")

    def may_manage_tokens_of(self, user: str) -> bool:
        """Whether the caller may manage a user's tokens, or with no name, those without a user."""
        return self.may("admin") or (self.may_manage_tokens and user == self.user)

    @property
    def source_name(self) -> str:
        """The name of the git source that the caller is; empty for a user or token."""
        return self.name.removeprefix(SOURCE_ACTOR) if self.name.startswith(SOURCE_ACTOR) else ""

    # Resources that belong to no job

    def may(self, role: Role) -> bool:
        """Whether the caller has this role for resources that belong to no job."""
        own: Role = "viewer" if self.grants else self.role
        return _RANK[own] >= _RANK[role] and self._is_in_scope(_ACTS[role])

    def require(self, role: Role) -> None:
        """Raise Forbidden unless `may` is true."""
        if not self.may(role):
            raise self._forbidden(role, _ACTS[role])

    def require_scope(self, act: Scope) -> None:
        """Raise Forbidden if the token's scopes do not allow the action."""
        if not self._is_in_scope(act):
            raise self._forbidden(self.role, act)

    # Jobs

    def may_job(self, act: Scope, tags: Collection[str]) -> bool:
        """Whether the caller may perform the action on a job with these tags."""
        if not self._is_in_scope(act):
            return False
        rank = _RANK[_REQUIRED_ROLE[act]]
        if not self.grants:
            return _RANK[self.role] >= rank
        return any(_RANK[grant.role] >= rank and grant.covers(tags) for grant in self.grants)

    def may_some_job(self, act: Scope) -> bool:
        """Whether the caller may perform the action on at least one possible job."""
        roles: list[Role] = [grant.role for grant in self.grants] or [self.role]
        best = max(_RANK[role] for role in roles)
        return best >= _RANK[_REQUIRED_ROLE[act]] and self._is_in_scope(act)

    def require_some_job(self, act: Scope) -> None:
        """Raise Forbidden unless `may_some_job` is true."""
        if not self.may_some_job(act):
            raise self._forbidden(_REQUIRED_ROLE[act], act)

    def require_job(self, act: Scope, tags: Collection[str]) -> None:
        """Raise Forbidden unless `may_job` is true."""
        self.require_some_job(act)
        if not self.may_job(act, tags):
            role = _REQUIRED_ROLE[act]
            allowed = sorted(
                {tag for grant in self.grants if grant.role == role for tag in grant.tags}
            )
            raise Forbidden(
                f"this action requires the {role} role for jobs with the tags "
                f"{', '.join(sorted(tags)) or '(none)'}; {self.name} has that role only for the "
                f"tags {', '.join(allowed)}",
                hint="Ask an admin for access, or add one of these tags to the job: "
                f"{', '.join(allowed)}.",
            )

    def may_plan_source(self, tags: Collection[str]) -> bool:
        """Whether the caller may plan every job that a source with these tags can see."""
        if not tags:
            return self.may_job("plan", ())
        return all(self.may_job("plan", [tag]) for tag in tags)

    def for_dry_run(self) -> "Caller":
        """Return the caller whose edits a dry run checks: the scope `plan` counts as `edit`."""
        if "plan" not in self.scopes or self._is_in_scope("edit"):
            return self
        return replace(self, scopes=(*self.scopes, "edit"), only_plans=True)

    def user_right(self, spec: JobSpec, *, on_any_node: bool = False) -> UserRight:
        """Return the caller's right to this job's Unix user on its target nodes."""
        if not self.may_job("edit", spec.tags):
            return UserRight.NONE
        return user_right(
            self.role,
            self.grants,
            tags=spec.tags,
            user=spec.user,
            labels=None if on_any_node else spec.target.labels,
            at_level_7=self.is_at_level_7,
        )

    def may_define(self, spec: JobSpec) -> bool:
        """Whether the caller may define this job, including its Unix user and target nodes."""
        return self.may_job("edit", spec.tags) if spec.heartbeat else bool(self.user_right(spec))

    def is_granted_user(self, spec: JobSpec) -> bool:
        """Whether the caller may have code run as this job's user on its target nodes."""
        return may_run_code(self.user_right(spec), at_level_7=self.is_at_level_7)

    def require_define(self, spec: JobSpec) -> None:
        """Raise Forbidden unless `may_define` is true."""
        self.require_job("edit", spec.tags)
        if self.may_define(spec):
            return
        denied = f"{self.name} is not allowed to run a job as {spec.user or 'the default user'}"
        if not self.grants:
            raise UserForbidden(
                f"{denied}, because only an admin or a grant's `run_as` can choose a user",
                hint=f"Set `user` to {DEFAULT_JOB_USER}, the default, or ask an admin to save the "
                f"job or to give you a grant with `--run-as {spec.user}`.",
            )
        allowed = "; or ".join(grant.words() for grant in self._editing(spec))
        raise (Forbidden if self.user_right(spec, on_any_node=True) else UserForbidden)(
            f"{denied} on {_describe_nodes(spec)}; {self.name} has only these grants: {allowed}",
            hint="Set the job's `user` and `target.labels` to values that your grants allow, or "
            f"ask an admin for access. In `run_as`, {DEFAULT_JOB_USER} stands for the default user.",
        )

    def _editing(self, spec: JobSpec) -> list[Grant]:
        return [it for it in self.grants if it.role == "operator" and it.covers(spec.tags)]

    def require_some(self, role: Role) -> None:
        """Raise Forbidden unless the caller may perform some action that needs this role.

        This is the HTTP layer's coarse check; the service checks the exact permission.
        """
        if role == "operator":
            if not (self.may(role) or any(map(self.may_some_job, _CHANGING_SCOPES))):
                raise self._forbidden(role, "edit")
        else:
            self.require(role)

    def _is_in_scope(self, act: Scope) -> bool:
        return not self.scopes or any(act in _SCOPE_ACTIONS[scope] for scope in self.scopes)

    def _forbidden(self, role: Role, act: Scope) -> Forbidden:
        if not self._is_in_scope(act):
            return Forbidden(
                f"this action requires the {act} scope; {self.name} has only these scopes: "
                f"{', '.join(self.scopes)}",
                hint="Use a token with that scope.",
            )
        article = "a" if role == "viewer" else "an"
        own = "has access to specific jobs only" if self.grants else f"has the {self.role} role"
        return Forbidden(
            f"this action requires the {role} role; {self.name} {own}",
            hint=f"Sign in as {article} {role}, or ask an admin for the role.",
        )


def _describe_nodes(spec: JobSpec) -> str:
    labels = ", ".join(f"{key}={value}" for key, value in spec.target.labels.items())
    return f"nodes labeled {labels}" if labels else "any node"
