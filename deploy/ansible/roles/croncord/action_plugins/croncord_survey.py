"""Ansible action: compare the inventory's hosts with the cluster that they have."""

from __future__ import annotations

from collections import Counter
from typing import Any

from ansible.plugins.action import ActionBase

Host = dict[str, Any]
"""`host`, `name`, `is_worker`, `data_dir` and `batch` from the inventory, and `node` from croncord_info."""
_NO_ANSWER: dict[str, Any] = {"leader": None, "level": 0, "nodes": []}
_REMOVED = (
    "was removed from the cluster, so it is skipped. Remove it from the inventory. To let it "
    "rejoin, run remove.yml for this host, then site.yml."
)
_ELSEWHERE = (
    "is not in the inventory and is not changed. Upgrade it manually, or remove it with "
    "`croncord node remove`."
)


def survey(
    hosts: list[Host],
    others: list[dict[str, Any]],
    *,
    is_whole: bool,
    needs_health: bool,
    holds_level: bool,
) -> dict[str, Any]:
    """Describe the cluster. `others` are the croncord_info results of the members outside the play."""
    outside = [
        {"host": it["item"], "name": it["name"], "is_worker": False, "node": it}
        | {"data_dir": it["data_dir"]}
        for it in others
        if "was" in it
    ]
    silent = [it["item"] for it in others if "was" not in it]
    everyone = [*hosts, *outside]
    # A worker may be compromised, so only members are asked about the cluster.
    members = [it for it in everyone if not it["is_worker"]]
    witness = next((it["node"] for it in members if it["node"]["cluster"]), None)
    answer = witness["cluster"] if witness else _NO_ANSWER
    nodes = {node["name"]: node for node in answer["nodes"]}
    removed = [it["host"] for it in everyone if _is_removed(it, witness)]
    existing = [it for it in members if it["node"]["was"] == "member" and it["host"] not in removed]
    conflicts = _identity_problems(everyone)
    problems = [*conflicts]
    if not existing:
        problems += _founding_problems(everyone, hosts, silent)
    elif not any(it["node"]["has_settings"] for it in existing):
        problems.append(
            f"The node on {existing[0]['host']} was started with settings that are not in its "
            "configuration file. Put them there, or set croncord_config_dir."
        )
    if needs_health and existing:
        problems += _health_problems(existing, nodes, [it["item"] for it in others], removed)
    founder = next((it for it in hosts if not it["is_worker"] and not existing), None)
    ready = [it for it in existing if it["node"]["cluster"]]
    if needs_health and holds_level and existing and not ready:
        problems.append(
            "The feature level cannot be held while no member is ready. First run site.yml with "
            "the release that the hosts have."
        )
    contact = next(iter([*ready, *existing]), founder)
    holders = [it for it in existing if it["node"]["secret_digest"]]
    holder = min(holders, key=lambda it: not it["node"]["has_token"], default=contact)
    elsewhere = sorted(nodes.keys() - {it["name"] for it in hosts}) if is_whole else []
    return {
        "problems": problems,
        "conflicts": conflicts,
        "notes": [f"{host} {_REMOVED}" for host in removed]
        + [f"{name} {_ELSEWHERE}" for name in elsewhere],
        "founder": founder["host"] if founder else "",
        "contact": _address(contact) if contact else {},
        "holder": _address(holder) if holder else {},
        "ready": [_address(it) for it in ready],
        "removed": removed,
        "elsewhere": elsewhere,
        "level": answer["level"],
        "nodes": nodes,
        "turns": turns([it for it in hosts if it["host"] not in removed], answer["leader"]),
        "secret_digests": sorted({it["node"]["secret_digest"] for it in existing} - {""}),
        **_tls([it["node"] for it in existing if it["node"]["has_settings"]]),
    }


def _address(host: Host) -> dict[str, Any]:
    node = {key: host["node"][key] for key in ("program", "cluster_id")}
    return {"host": host["host"], "data_dir": host["data_dir"], **node}


def _is_removed(host: Host, witness: dict[str, Any] | None) -> bool:
    """`witness` is a member that has answered. It knows nothing about other clusters."""
    node = host["node"]
    if node["was_removed"]:
        return True
    if not (witness and node["was"]) or node["cluster_id"] not in ("", witness["cluster_id"]):
        return False
    return (node["name"] or host["name"]) not in [it["name"] for it in witness["cluster"]["nodes"]]


def _identity_problems(everyone: list[Host]) -> list[str]:
    problems = []
    clusters: dict[str, list[str]] = {}
    for it in everyone:
        if it["node"]["cluster_id"] and not it["node"]["was_removed"]:
            clusters.setdefault(it["node"]["cluster_id"], []).append(it["host"])
    if len(clusters) > 1:
        listed = "; ".join(f"{id_}: {', '.join(hosts[:5])}" for id_, hosts in clusters.items())
        problems.append(
            f"The hosts belong to different clusters ({listed}), which cannot be merged. Correct "
            "the inventory. To give up a host's cluster, export its jobs, and run remove.yml with "
            "--limit for that host, which moves its data aside."
        )
    names = Counter(it["name"] for it in everyone if it["name"])
    if twice := sorted(name for name, count in names.items() if count > 1):
        problems.append(f"Several hosts have the node name {twice[0]}. Set croncord_name.")
    return problems


def _founding_problems(everyone: list[Host], hosts: list[Host], silent: list[str]) -> list[str]:
    """Return why a new cluster, with a new secret and CA, must not be created."""
    if silent:
        return [
            (
                f"No host has a cluster, but Ansible cannot reach {', '.join(silent)}. A new cluster "
                "is created only if no member has one. Make all members reachable."
            )
        ]
    if used := [it["host"] for it in everyone if it["node"]["was"]]:
        return [
            (
                f"{', '.join(used[:5])} belonged to a cluster, but no member in the inventory has its "
                "data. Add the members to the inventory. To create a new cluster, exclude the hosts "
                "that have data with --limit."
            )
        ]
    if all(it["is_worker"] for it in hosts):
        return ["Workers need a cluster, but no member has one. Include the members in this run."]
    return []


def _health_problems(
    existing: list[Host], nodes: dict[str, Any], outside: list[str], removed: list[str]
) -> list[str]:
    # The upgrade repairs these before it restarts a ready member.
    excused = {it["name"] for it in existing if it["node"]["needs_repair"]}
    if excused and not nodes:  # the others may only lack a quorum
        excused |= {it["name"] for it in existing if it["node"]["is_active"]}
    existing = [it for it in existing if it["name"] not in excused]
    members = [it for it in nodes.values() if it["role"] != "worker" and it["name"] not in excused]
    causes = [f"{host} is not in this run" for host in outside if host not in removed]
    causes += [f"{it['host']} is not ready" for it in existing if not it["node"]["is_ready"]]
    causes += [f"{node['name']} is down" for node in members if node["state"] == "down"]
    if not causes:
        return []
    return [
        (
            f"Cannot upgrade: {', '.join(causes)}. Restarting nodes while a member is missing puts the "
            "quorum at risk. Start the missing member, remove it from the cluster, or set "
            "croncord_force=true."
        )
    ]


def _tls(members: list[dict[str, Any]]) -> dict[str, Any]:
    is_auto = any(it["settings"].get("tls_auto") for it in members)
    has_tls = is_auto or any("tls_cert" in it["settings"] for it in members)
    had_auto = bool(members) and not has_tls and all(it["has_ca_key"] for it in members)
    is_adopted = any(it["is_adopted"] for it in members)
    return {
        "is_local": any(it["kept"].get("listen") in ("127.0.0.1", "[::1]") for it in members),
        "has_tls": has_tls,
        "has_role_tls": any(it["has_role_certificate"] for it in members),
        "has_auto_tls": is_auto or had_auto,
        "default_tls": has_tls or not is_adopted,
        "ca": next(filter(None, (it["ca"] for it in members)), "") if has_tls or had_auto else "",
    }


def turns(hosts: list[Host], leader: str | None) -> list[list[str]]:
    """Return the groups that restart together: each member, the leader last, then the workers."""
    alone = [it for it in hosts if not it["is_worker"] or it["node"]["was"] == "member"]
    alone.sort(key=lambda it: it["name"] == leader)
    found = [[it["host"]] for it in alone]
    workers = sorted((it for it in hosts if [it["host"]] not in found), key=lambda it: it["host"])
    batch = workers[0]["batch"] if workers else []
    sizes, total = list(batch) if isinstance(batch, list) else [batch], len(workers)
    while workers:
        size = str(sizes.pop(0) if len(sizes) > 1 else sizes[0])
        count = max(1, total * int(size[:-1]) // 100) if size.endswith("%") else int(size)
        count = count if count > 0 else total  # as in Ansible's `serial`
        found.append([it["host"] for it in workers[:count]])
        del workers[:count]
    return found


class ActionModule(ActionBase):
    """Runs on the control node."""

    _requires_connection = False

    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:  # noqa: ARG002
        return survey(**self._task.args)
