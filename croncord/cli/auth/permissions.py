"""CLI options and display of the permissions (RBAC) of users and tokens."""

import argparse
from typing import Any, get_args

import msgspec

from croncord.cli.parser import entries
from croncord.domain.auth.credentials import Grant, Role
from croncord.errors import FieldError, Invalid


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


def run_limits(holder: dict[str, Any]) -> dict[str, Any]:
    """Return the `run_as` and `run_on` limits of the first grant that has any; else empty."""
    for grant in holder["grants"]:
        found = {name: grant[name] for name in ("run_as", "run_on") if grant.get(name)}
        if found:
            return found
    return {}


def job_role(holder: dict[str, Any]) -> str:
    """Return the highest role that a user or token has on any job, at most `operator`."""
    roles = [grant["role"] for grant in holder["grants"]] or [holder["role"]]
    return "viewer" if set(roles) == {"viewer"} else "operator"


def may_edit(holder: dict[str, Any], job: dict[str, Any]) -> bool:
    """Whether the grants of a user or token allow editing the job. True without grants."""
    return not holder["grants"] or any(
        grant.role == "operator"
        and grant.covers(job["tags"])
        and grant.lets_run(job["user"], job["target"]["labels"])
        for grant in _grants(holder)
    )


def describe_permissions(holder: dict[str, Any]) -> str:
    """Summarize the permissions of a user or token."""
    grants = [grant.words() for grant in _grants(holder)]
    scopes = holder.get("scopes")
    return ("; ".join(grants) or str(holder["role"])) + (
        f" ({', '.join(scopes)} only)" if scopes else ""
    )


def _grants(holder: dict[str, Any]) -> list[Grant]:
    known = {field.name for field in msgspec.structs.fields(Grant)}  # a newer node may send more
    return [
        msgspec.convert({k: v for k, v in grant.items() if k in known}, Grant)
        for grant in holder["grants"]
    ]
