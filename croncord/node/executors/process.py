"""The default executor, which runs a script as a process tree on the host."""

import contextlib
from functools import partial

from croncord.node.pace import FifoThrottle
from croncord.node.process import launch_spec
from croncord.node.process.cgroup_root import CgroupRoot
from croncord.node.process.forker import Meta
from croncord.node.process.job_home import JobHome
from croncord.node.process.job_users import JobUsers
from croncord.node.process.launcher import Answer, Launcher, plan_of
from croncord.node.process.supervision import Supervision
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.ports import LaunchRequest


class ProcessExecutor:
    def __init__(
        self,
        home: JobHome,
        users: JobUsers,
        groups: CgroupRoot,
        launcher: Launcher,
        pace: FifoThrottle,
    ) -> None:
        self._home = home
        self._users = users
        self._groups = groups
        self._launcher = launcher
        self._pace = pace

    async def start(self) -> None:
        await self._launcher.start()

    async def launch(self, request: LaunchRequest, now_ms: int, supervision: Supervision) -> Answer:
        return await self._pace.to_thread(partial(self._launch, request, now_ms, supervision))

    def _launch(self, request: LaunchRequest, now_ms: int, supervision: Supervision) -> Answer:
        """Write the run directory and request a shim. Return a function that awaits the start.

        A compiled shim is forked while the directory is written. A Python shim is requested after.
        """
        runs = supervision.directory.parent
        draft = launch_spec.draw_up(
            runs, request, now_ms, self._home, self._users, groups=self._groups
        )
        cgroup = launch_spec.cgroup_path(request, draft.order)
        plan = plan_of(draft.order, has_secrets=request.has_secrets)
        with self._launcher.ask_ahead(draft.directory, cgroup, plan) as compiled:
            if compiled is None:  # a compiled shim that hands over would leak descriptors to it
                draft.order["switch_program"] = self._launcher.switch_program
            try:
                launch_spec.write(draft)
                supervision.order = draft.order
                supervision.open_spool()
            except OSError as error:
                if compiled is None:
                    raise
                # The shim exists already, and only it knows whether the script has started.
                return partial(_answer_after_failure, compiled, error)
        return compiled or self._launcher.ask(draft.directory, cgroup)

    async def stop(self) -> None:
        await self._launcher.stop()


async def _answer_after_failure(answer: Answer, error: OSError) -> Meta:
    """Raise the write error, unless the shim found a complete run directory anyway."""
    with contextlib.suppress(StartRefused):
        if (meta := await answer()) is not None:
            return meta
    raise error
