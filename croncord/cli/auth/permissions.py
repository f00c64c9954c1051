"""CLI options and display of the permissions (RBAC) of users and tokens."""

import argparse
from typing import Any, get_args

from croncord.cli.parser import entries
from croncord.domain.auth.credentials import Role
from croncord.errors import FieldError, Invalid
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
        help="let this operator's jobs run only as this OS user, or '*' for any; root and the "
        "daemon's user are allowed only if named here; requires --tag; repeatable",
    )
    verb.add_argument(
        "--run-on",
        action="extend",
        type=entries,
        default=[],
        metavar="LABEL=VALUE",
        help="let this operator's jobs run only on nodes with this label; requires --tag; repeatable",
    )


def permission_fields(args: argparse.Namespace, otherwise: str = "viewer") -> dict[str, Any]:
    """Return the API fields for these options. `otherwise` is the role if only tags are given."""
    limits: dict[str, Any] = {}
    if args.run_as:
        limits["run_as"] = args.run_as
    if args.run_on:
        limits["run_on"] = args.run_on
    if args.tags:
        return {"grants": [{"role": args.role or otherwise, "tags": args.tags, **limits}]}
    if limits:
        raise Invalid([FieldError("", "--run-as and --run-on require --tag")])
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
    """Whether the grants of a user or token allow editing the job. True without grants."""
    return not holder.grants or any(
        grant.role == "operator"
        and grant.covers(job["tags"])
        and (job.get("heartbeat") or grant.lets_run(job["user"], job["target"]["labels"]))
        for grant in holder.grants
    )


def describe_token(token: TokenAnswer) -> str:
    scopes = f" ({', '.join(token.scopes)} only)" if token.scopes else ""
    return permissions_text(token) + scopes
