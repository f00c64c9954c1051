"""The memory that the daemon and all its scripts share: that of a service or a container."""

from pathlib import Path

from croncord.node.shim.cgroup import oom_kills_in, read_counts, read_file


class NodeMemory:
    def __init__(self, cgroup: Path | None) -> None:
        """`cgroup` is the node's directory in the hierarchy with the memory controller."""
        chain = (cgroup, *cgroup.parents) if cgroup else ()
        self._groups = [str(it) for it in chain if read_file(str(it), "memory.stat")]

    def within(self, available: int, total: int) -> tuple[int, int]:
        """Return the host's available and total bytes, reduced to the limits of the node.

        A node with `MemoryMax=` or a container's limit thus reports that limit as its total memory.
        """
        host_total = total
        for group in self._groups:
            text = read_file(group, "memory.max") or read_file(group, "memory.limit_in_bytes")
            if not text.strip().isdigit() or int(text) >= host_total:
                continue
            counts = read_counts(group, "memory.stat")
            # Version 1 has `shmem` too, without the subgroups.
            fields = ("anon", "shmem") if "anon" in counts else ("total_rss", "total_shmem")
            used = sum(counts.get(it, 0) for it in fields)  # the kernel can free the page cache
            available, total = min(available, max(0, int(text) - used)), min(total, int(text))
        return available, total

    def oom_kills(self) -> int:
        """Return how many of the node's processes the kernel has killed for lack of memory."""
        return oom_kills_in(self._groups[0]) if self._groups else 0

    def dies_whole(self) -> bool:
        """Check whether the kernel kills all processes of the node at once, as in Kubernetes."""
        return any(read_file(it, "memory.oom.group").strip() == "1" for it in self._groups)
