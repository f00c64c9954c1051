"""CLI options and display of the permissions (RBAC) of users and tokens."""

import argparse
from typing import Any, cast, get_args

from croncord.cli.parser import entries
from croncord.domain.auth.credentials import Role
from croncord.domain.auth.user_rights import user_right
from croncord.operations.auth import MeAnswer, TokenAnswer, UserAnswer, permissions_text


def add_permission_options(verb: argparse.ArgumentParser, *, otherwise: str) -> None:
    """Add `--role`, `--tag`, `--run-as` and `--run-on`. `otherwise` describes the default role."""
    verb.add_argument("--role", choices=get_args(Role), help=f"role to grant; default: {otherwise}")
    verb.add_argument(
        "--tag",
        action="extend",
        type=entries,
        default=[],
        metavar="TAG",
        dest="tags",
        help="limit the role to jobs with this tag; repeat to include jobs with any of several tags",
    )
    verb.add_argument(
        "--run-as",
        action="extend",
        type=entries,
        default=[],
        metavar="USER",
        help="let this operator's jobs run as this Unix user, or '*' for any, instead of the default "
        "user, whose name here is croncord; repeatable",
    )
    verb.add_argument(
        "--run-on",
        action="extend",
        type=entries,
        default=[],
        metavar="LABEL=VALUE",
        help="let this operator's jobs run only on nodes with this label; repeatable",
    )


def permission_fields(args: argparse.Namespace, otherwise: str = "viewer") -> dict[str, Any]:
    """Return the API fields for these options. `otherwise` is the role if only tags are given."""
    limits: dict[str, Any] = {}
    if args.run_as:
        limits["run_as"] = args.run_as
    if args.run_on:
        limits["run_on"] = args.run_on
    if args.tags or limits:
        role = args.role or (otherwise if args.tags else "operator")
        tags = {"tags": args.tags} if args.tags else {}
        return {"grants": [{"role": role, **tags, **limits}]}
    return {"role": args.role} if args.role else {}


def run_limits(user: UserAnswer) -> dict[str, tuple[str, ...]]:
    """Return the `run_as` and `run_on` limits of the first grant that has any; else empty."""
    for grant in user.grants:
        limits = {"run_as": grant.run_as, "run_on": grant.run_on}
        if found := {name: limit for name, limit in limits.items() if limit}:
            return found
    return {}


def job_role(user: UserAnswer) -> str:
    """Return the highest role that a user has on any job, at most `operator`."""
    roles: set[str] = {grant.role for grant in user.grants} or {user.role}
    return "viewer" if roles == {"viewer"} else "operator"


def may_edit(holder: MeAnswer, job: dict[str, Any]) -> bool:
    """Whether the role or the grants of a user or token allow editing the job."""
    if job.get("heartbeat"):
        return not holder.grants or any(
            it.role == "operator" and it.covers(job["tags"]) for it in holder.grants
        )
    labels = job["target"]["labels"]
    role = cast("Role", holder.role)
    return bool(user_right(role, holder.grants, tags=job["tags"], user=job["user"], labels=labels))


def describe_token(token: TokenAnswer) -> str:
    scopes = f" ({', '.join(token.scopes)} only)" if token.scopes else ""
    return permissions_text(token) + scopes
