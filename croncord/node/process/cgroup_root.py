"""Discovery of the cgroup under which this node may create its runs' cgroups.

A node uses only the subtree that was delegated to it:

- cgroup v2: the parent of its own cgroup if that is named `daemon`, otherwise its own cgroup.
- cgroup v1, as root: its own cgroup in each controller.

Root can write anywhere, so under systemd the delegation mark decides. Limits need controllers, and
v2 passes those down only from a cgroup without processes of its own. The daemon therefore moves
into `daemon`, but only if its unit turns the controllers off when it exits: systemd starts the next
daemon in the delegated cgroup, which fails while they are on.
"""

import contextlib
import hashlib
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from croncord.node.process.node_memory import NodeMemory
from croncord.node.shim.cgroup import CPU, MEMBERS, MEMORY, OUTSIDE, PROCESSES, Cgroup, read_file
from croncord.node.shim.cgroup_mounts import Hierarchy, hierarchies

SUBGROUP: Final = "daemon"
"""Name of the daemon's own cgroup below the delegated one."""

_CONTROLLERS: Final = (MEMORY, PROCESSES, CPU)
_FREEZER: Final = "freezer"
_MOVE_ROUNDS: Final = 10
_MARKS: Final = ("trusted.delegate", "user.delegate")


class CgroupRoot:
    """The parent cgroup of a node's runs; `places` has a directory per role, see `Cgroup`.

    It is created with the first run and removed with the last, unless it passes controllers down. A
    daemon that is killed and never restarted thus leaves only empty cgroups behind.
    """

    def __init__(
        self,
        places: Mapping[str, Path],
        lacking: str = "",
        own: Path | None = None,
        *,
        memory: NodeMemory | None = None,
        service: Path | None = None,
    ) -> None:
        """`own` is the daemon's cgroup in the hierarchy that tracks membership.

        `service` is the cgroup in which systemd will start the next daemon.
        """
        self.memory = memory or NodeMemory(None)
        self._service = service
        self._places = dict(places)
        self._own = own
        self.lacking = lacking
        """Why some limits cannot be enforced; empty if all can."""
        self._remaining: set[str] = set()

    @property
    def is_used(self) -> bool:
        """Whether runs get cgroups at all."""
        return bool(self._places)

    @property
    def holds_cpu(self) -> bool:
        """Whether CPU limits can be enforced."""
        return CPU in self._places

    def places(self, name: str, roles: Iterable[str]) -> dict[str, str] | None:
        """Return the directories of a run's cgroup, for those of `roles` that are available."""
        if not self.is_used:
            return None
        wanted = {MEMBERS, *roles}
        shared = self._places[MEMBERS]
        places = {
            role: f"{place}/{name}"
            for role, place in self._places.items()
            if role in wanted or place == shared
        }
        return places | {OUTSIDE: str(self._own or shared.parent)}

    def let_go(self, name: str) -> None:
        """Remove a finished run's cgroup, or retry later if it is still populated. Blocks."""
        if self.is_used:
            self._remaining.add(name)
            for it in self._remaining.copy():  # several threads call this
                if self._group(it).remove():
                    self._remaining.discard(it)

    def tidy(self, living: Iterable[str]) -> None:
        """Remove the cgroups left by earlier daemon processes, except `living`. Blocks."""
        kept = set(living)
        for place in self._places.values():
            with contextlib.suppress(OSError):  # another process is cleaning up concurrently
                found = {entry.name for entry in place.iterdir() if entry.is_dir()}
                for name in found - kept:
                    self.let_go(name)

    def close(self) -> bool:
        """Remove the parent cgroup. Blocks.

        Returns False if a run is still in it; the next daemon process finds the run there.
        """
        if self._service is not None:
            # The unit does this too, but not if it is that of an older release.
            with contextlib.suppress(OSError):
                _disable_controllers(self._service)
        for place in dict.fromkeys(self._places.values()):
            with contextlib.suppress(OSError):
                place.rmdir()
        return not any(place.exists() for place in self._places.values())

    def _group(self, name: str) -> Cgroup:
        return Cgroup({role: str(place / name) for role, place in self._places.items()})


NO_GROUPS: Final = CgroupRoot({}, "cgroups are not in use")


def label_of(runs: Path) -> str:
    """Return the parent cgroup's label for the node with this runs directory."""
    return hashlib.sha256(os.fsencode(runs.resolve())).hexdigest()[:12]


def remove_home(runs: Path) -> None:
    """Remove the cgroups of a decommissioned node, once its runs have ended. Blocks."""
    home = find_home(label_of(runs))
    home.tidy(())
    home.close()


def find_home(
    label: str,
    proc: Path = Path("/proc/self"),
    systemd: Path = Path("/run/systemd/system"),
    *,
    is_service: bool = False,
    may_move: bool = False,
) -> CgroupRoot:
    """Return the parent cgroup, named after `label`, that this process may use. Blocks.

    If the host allows none, the result is unused and `lacking` gives the reason. `is_service`: this
    is the main process of a systemd service. `may_move`: its unit turns the controllers off.
    """
    try:
        return _find_home(label, proc, systemd, is_service=is_service, may_move=may_move)
    except OSError as error:
        return CgroupRoot({}, f"cannot read cgroups: {error}")


def _find_home(
    label: str, proc: Path, systemd: Path, *, is_service: bool, may_move: bool
) -> CgroupRoot:
    found = hierarchies(str(proc))
    name = f"croncord-{label}"
    places: dict[str, Path] = {}
    lacking = "this host does not support cgroups"
    own = base = None
    unified = next((Path(one.own) for one in found if not one.controllers), None)
    if unified is not None:
        base = _base(unified, is_systemd=systemd.exists())
        if base is None:
            lacking = f"the cgroup {unified} is not delegated to the daemon"
        else:
            places[MEMBERS] = base / name
            own = _settle(base, unified, may_move=may_move)
            enabled, lacking = _enable_controllers(base, base / name)
            places |= dict.fromkeys(enabled, base / name)
    if os.geteuid() == 0:
        delegated = _delegated_version_1(found, is_systemd=systemd.exists())
        places |= _version_1(delegated, places, name)
    if set(_CONTROLLERS) <= places.keys():
        lacking = ""
    with_memory = [Path(one.own) for one in found if MEMORY in one.controllers]
    if unified is not None:
        with_memory.append(base or unified)
    memory = NodeMemory(with_memory[0] if with_memory else None)
    return CgroupRoot(places, lacking, own, memory=memory, service=base if is_service else None)


def _base(own: Path, *, is_systemd: bool) -> Path | None:
    candidates = (own.parent, own) if own.name == SUBGROUP else (own,)
    for path in candidates:
        # For other users than root, write access is proof of delegation.
        if _is_writable(path) and (os.geteuid() != 0 or not is_systemd or is_delegated(path)):
            return path
    return None


def _settle(base: Path, own: Path, *, may_move: bool) -> Path:
    """Make the delegated cgroup usable, and return the daemon's cgroup. Raises OSError."""
    if read_file(str(base), "cgroup.type").strip() == "domain threaded":
        _disable_controllers(base)  # left by an older release; no subgroup can hold a process
    if not may_move:
        return own
    own = base / SUBGROUP
    own.mkdir(exist_ok=True)
    for _ in range(_MOVE_ROUNDS):  # scripts of an older release may be here, and fork meanwhile
        for pid in read_file(str(base), "cgroup.procs").split():
            with contextlib.suppress(ProcessLookupError):
                (own / "cgroup.procs").write_text(pid)
    return own


def _disable_controllers(base: Path) -> None:
    for directory, _, _ in os.walk(base, topdown=False):
        for controller in read_file(directory, "cgroup.subtree_control").split():
            Path(directory, "cgroup.subtree_control").write_text(f"-{controller}")


def _enable_controllers(base: Path, home: Path) -> tuple[list[str], str]:
    """Enable the controllers for `home`; return the enabled ones and why any is missing."""
    offered = (base / "cgroup.controllers").read_text().split()
    # The kernel would accept `cpu` and `pids`, and then no process in any subgroup. Only the host's
    # root cgroup, which has no type, is exempt.
    if (base / "cgroup.type").exists() and read_file(str(base), "cgroup.procs"):
        return [], (
            f"the cgroup {base} has processes of its own; run the daemon with CronCord's systemd "
            f"unit, or in a subgroup named {SUBGROUP}"
        )
    enabled: list[str] = []
    lacking = ""
    for controller in _CONTROLLERS:
        if controller not in offered:
            lacking = f"the cgroup {base} lacks the required {controller} controller"
            continue
        try:
            _enable(controller, base)
            home.mkdir(exist_ok=True)
            _enable(controller, home)
        except OSError as error:
            lacking = f"cannot enable the {controller} controller in {base}: {error.strerror}"
            continue
        enabled.append(controller)
    return enabled, lacking


def _enable(controller: str, group: Path) -> None:
    control = group / "cgroup.subtree_control"
    if controller not in control.read_text().split():
        control.write_text(f"+{controller}")


def _delegated_version_1(found: list[Hierarchy], *, is_systemd: bool) -> list[Hierarchy]:
    controlled = [one for one in found if one.controllers and _is_writable(Path(one.own))]
    if not is_systemd:
        return controlled
    # systemd marks only one hierarchy but delegates the same path in all.
    marked = {one.inner for one in found if is_delegated(Path(one.own))}
    return [one for one in controlled if one.inner in marked]


def _version_1(delegated: list[Hierarchy], known: Mapping[str, Path], name: str) -> dict[str, Path]:
    """Return v1 directories for the controllers, and for membership, that `known` lacks."""
    homes: dict[str, Path] = {}
    roles = list(_CONTROLLERS)
    if MEMBERS not in known:  # the freezer's hierarchy is the first choice for membership
        roles.append(_FREEZER)
    for role in roles:
        own = next((one.own for one in delegated if role in one.controllers), None)
        if role not in known and own is not None:
            homes[role] = Path(own, name)  # created by the first run that needs it
    freezer = homes.pop(_FREEZER, None)
    if MEMBERS not in known and (freezer or homes):
        homes[MEMBERS] = freezer or next(iter(homes.values()))
    return homes


def _is_writable(directory: Path) -> bool:
    return os.access(directory, os.W_OK) and os.access(directory / "cgroup.procs", os.W_OK)


def is_delegated(directory: Path) -> bool:
    for mark in _MARKS:
        with contextlib.suppress(OSError):  # no such mark
            if os.getxattr(directory, mark) == b"1":
                return True
    return False
