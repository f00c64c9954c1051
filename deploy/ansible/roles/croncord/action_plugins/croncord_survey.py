"""Ansible action: compare the inventory's hosts with the cluster that they have."""

from __future__ import annotations

from collections import Counter
from typing import Any

from ansible.plugins.action import ActionBase

Host = dict[str, Any]
"""`host`, `name`, `is_worker`, `data_dir` and `batch` from the inventory, and `node` from croncord_info."""
_NO_ANSWER: dict[str, Any] = {"leader": None, "level": 0, "nodes": []}
_ELSEWHERE = (
    "is not in the inventory and is not changed. Upgrade it manually, or remove it with "
    "`croncord node remove`."
)
_CANNOT_HOLD_LEVEL = (
    "The feature level cannot be held while no member is ready. First run site.yml with "
    "the release that the hosts have."
)


def survey(
    hosts: list[Host],
    others: list[dict[str, Any]],
    *,
    is_whole: bool,
    needs_health: bool,
    holds_level: bool,
) -> dict[str, Any]:
    """Describe the cluster. `others` are the croncord_info results of the members outside the play.

    `is_whole`: the play has all hosts of the inventory. `needs_health`: it is an upgrade that
    must not start while a member is missing. `holds_level`: croncord_hold_level is set.
    """
    cluster = _Cluster(hosts, others)
    conflicts = _identity_problems(cluster.everyone)
    if cluster.existing:
        founder = None
        contact: Host | None = cluster.contact()
        holder = cluster.secret_holder() or contact
        problems = cluster.settings_problems()
        if needs_health:
            problems += cluster.health_problems()
            if holds_level and not cluster.ready:
                problems.append(_CANNOT_HOLD_LEVEL)
    else:
        founder = contact = holder = cluster.founder()
        problems = cluster.founding_problems()
    # With --limit, a node that is not in the play may still be in the inventory.
    elsewhere = cluster.names_outside_play() if is_whole else []
    return {
        "problems": conflicts + problems,
        "conflicts": conflicts,
        "notes": _notes(cluster, elsewhere),
        "founder": founder["host"] if founder else "",
        "contact": _address(contact),
        "holder": _address(holder),
        "ready": [_address(it) for it in cluster.ready],
        "removed": cluster.removed,
        "elsewhere": elsewhere,
        "level": cluster.level,
        "nodes": cluster.nodes,
        "turns": turns(cluster.remaining_hosts(), cluster.leader),
        "secret_digests": cluster.secret_digests(),
        **_tls(cluster.configured_nodes()),
    }


class _Cluster:
    """The cluster that the hosts have, which may be none."""

    def __init__(self, hosts: list[Host], others: list[dict[str, Any]]) -> None:
        self._hosts = hosts
        self._others = others
        self.everyone = hosts + [_outside_host(it) for it in others if _was_inspected(it)]
        # A worker may be compromised, so only members are asked about the cluster.
        members = [it for it in self.everyone if not it["is_worker"]]
        witness = _witness(members)
        answer = witness["cluster"] if witness else _NO_ANSWER
        self.leader = answer["leader"]
        self.level = answer["level"]
        self.nodes = {node["name"]: node for node in answer["nodes"]}
        self.removed = [it["host"] for it in self.everyone if _is_removed(it, witness)]
        self.existing = [
            it for it in members if it["node"]["was"] == "member" and it["host"] not in self.removed
        ]
        """The hosts that are members already, whether or not their node runs."""
        self.ready = [it for it in self.existing if it["node"]["cluster"]]
        """Those of them whose node has described the cluster."""

    def founder(self) -> Host | None:
        """Return the host that would create a new cluster: the first member in the play."""
        return next((it for it in self._hosts if not it["is_worker"]), None)

    def contact(self) -> Host:
        """Return the existing member that gets the role's API requests."""
        return self.ready[0] if self.ready else self.existing[0]

    def secret_holder(self) -> Host | None:
        """Return the member from which the role reads the cluster secret.

        The first admin token is read in the same task, so a member that has both is preferred.
        """
        holders = [it for it in self.existing if it["node"]["secret_digest"]]
        for holder in holders:
            if holder["node"]["has_token"]:
                return holder
        return holders[0] if holders else None

    def secret_digests(self) -> list[str]:
        return sorted({it["node"]["secret_digest"] for it in self.existing} - {""})

    def configured_nodes(self) -> list[dict[str, Any]]:
        """Return `node` of each existing member whose settings are in its configuration file."""
        return [it["node"] for it in self.existing if it["node"]["has_settings"]]

    def remaining_hosts(self) -> list[Host]:
        """Return the hosts of the play, except those that were removed from the cluster."""
        return [it for it in self._hosts if it["host"] not in self.removed]

    def names_outside_play(self) -> list[str]:
        return sorted(self.nodes.keys() - {it["name"] for it in self._hosts})

    def founding_problems(self) -> list[str]:
        """Return why a new cluster, with a new secret and CA, must not be created."""
        if unreachable := [it["item"] for it in self._others if not _was_inspected(it)]:
            return [
                (
                    f"No host has a cluster, but Ansible cannot reach {', '.join(unreachable)}. A new "
                    "cluster is created only if no member has one. Make all members reachable."
                )
            ]
        if used := [it["host"] for it in self.everyone if it["node"]["was"]]:
            return [
                (
                    f"{', '.join(used[:5])} belonged to a cluster, but no member in the inventory has "
                    "its data. Add the members to the inventory. To create a new cluster, exclude the "
                    "hosts that have data with --limit."
                )
            ]
        if self.founder() is None:
            return [
                "Workers need a cluster, but no member has one. Include the members in this run."
            ]
        return []

    def settings_problems(self) -> list[str]:
        """Return a problem if no existing member has its settings in its configuration file."""
        if self.configured_nodes():
            return []
        return [
            (
                f"The node on {self.existing[0]['host']} was started with settings that are not in its "
                "configuration file. Put them there, or set croncord_config_dir."
            )
        ]

    def health_problems(self) -> list[str]:
        """Return why an upgrade must not restart the members."""
        excused = self._excused_names()
        causes = []
        for other in self._others:
            if other["item"] not in self.removed:
                causes.append(f"{other['item']} is not in this run")
        for member in self.existing:
            if member["name"] not in excused and not member["node"]["is_ready"]:
                causes.append(f"{member['host']} is not ready")
        for name, node in self.nodes.items():
            if node["role"] != "worker" and name not in excused and node["state"] == "down":
                causes.append(f"{name} is down")
        if not causes:
            return []
        return [
            (
                f"Cannot upgrade: {', '.join(causes)}. Restarting nodes while a member is missing puts "
                "the quorum at risk. Start the missing member, remove it from the cluster, or set "
                "croncord_force=true."
            )
        ]

    def _excused_names(self) -> set[str]:
        """Return the members that need not be healthy before an upgrade."""
        # The upgrade repairs these before it restarts a ready member.
        broken = {it["name"] for it in self.existing if it["node"]["needs_repair"]}
        if not broken or self.nodes:
            return broken
        # No member has answered. Those that run may only lack a quorum without the broken ones.
        return broken | {it["name"] for it in self.existing if it["node"]["is_active"]}


def _was_inspected(result: dict[str, Any]) -> bool:
    """Whether croncord_info described the host. False if it failed or the host is unreachable."""
    return "was" in result


def _outside_host(result: dict[str, Any]) -> Host:
    """Return a member outside the play in the form of the play's hosts, without `batch`."""
    return {
        "host": result["item"],
        "name": result["name"],
        "is_worker": False,
        "data_dir": result["data_dir"],
        "node": result,
    }


def _witness(members: list[Host]) -> dict[str, Any] | None:
    """Return `node` of the first member that has described its cluster."""
    return next((it["node"] for it in members if it["node"]["cluster"]), None)


def _notes(cluster: _Cluster, elsewhere: list[str]) -> list[str]:
    notes = [_about_removed(it) for it in cluster.everyone if it["host"] in cluster.removed]
    return notes + [f"{name} {_ELSEWHERE}" for name in elsewhere]


def _about_removed(host: Host) -> str:
    """Only `croncord join` keeps the host's record of the times that it has started."""
    role = " --role worker" if host["is_worker"] else ""
    return (
        f"{host['host']} was removed from the cluster, so it is skipped. Remove it from the "
        f"inventory. To let it rejoin, run `croncord cluster join-token --name {host['name']}{role} "
        "--format join` on a member, and the printed command with --replace-data on this host. "
        "Then run site.yml."
    )


def _address(host: Host | None) -> dict[str, Any]:
    if host is None:
        return {}
    node = {key: host["node"][key] for key in ("program", "cluster_id")}
    node["name"] = host["node"]["name"] or host["name"]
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
            "the inventory. After a restore, the hosts of the old cluster join with `croncord join "
            "--replace-data`; see /docs/start/back-up in the manual. To give up a host's cluster, "
            "export its jobs, and run remove.yml with --limit for that host, which moves its data "
            "aside."
        )
    names = Counter(it["name"] for it in everyone if it["name"])
    if twice := sorted(name for name, count in names.items() if count > 1):
        problems.append(f"Several hosts have the node name {twice[0]}. Set croncord_name.")
    return problems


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
    sizes = list(batch) if isinstance(batch, list) else [batch]
    total = len(workers)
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
