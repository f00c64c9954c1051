"""One sync of a source: fetch, plan, and then apply the commit or record why not.

Any member can sync at any time. Commits are compared by their *content*, a digest of their jobs,
because most commits of a shared repository are about something else.
"""

from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.source_model import Source, short_commit
from croncord.errors import (
    Conflict,
    CronCordError,
    FieldError,
    Forbidden,
    Invalid,
    NotFound,
    NotReady,
    TooLarge,
    VersionChanged,
)
from croncord.features.sources.credentials import stored_remote
from croncord.features.sources.git import CommitFiles, GitCache, GitError
from croncord.features.sources.known_files import kept_files
from croncord.features.sources.operations import SyncBody
from croncord.features.sources.pending import moved_to
from croncord.features.sources.planning import CommitPlanner, PlannedCommit, rejected_plan
from croncord.features.sources.replanning import CommitMemory
from croncord.features.sources.results import SyncResults, find_source, is_stored
from croncord.features.sources.sync_warnings import ended_rollback
from croncord.jobfiles.plan_text import error_subject
from croncord.operations.job_plans import Plan
from croncord.service import Services
from croncord.service.concurrency_limit import Slots
from croncord.service.idempotency import handling_repetition
from croncord.service.plans.source_rules import SourcePlan, SyncOptions
from croncord.service.source_status import confirmation_hint
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import SOURCES_MAX

_ATTEMPTS: Final = 5
_ERRORS_SHOWN: Final = 20


class _Choice(NamedTuple):
    """The commit that a manual sync has selected and planned."""

    planned: PlannedCommit
    head: str
    head_content: str
    is_confirmed: bool
    is_expected: bool = True
    """False if the jobs on the branch are not those that the user has reviewed."""
    is_rollback: bool = False


class SourceSync:
    """Polls and manual syncs on this node. Call `use_cache` first."""

    def __init__(self, services: Services) -> None:
        self.results = SyncResults(services)
        self._services = services
        self._client = services.state_client
        self._memory = CommitMemory(services.state_client)
        self._planner = CommitPlanner(
            services.plans, services.large_inputs, self._memory, services.cache
        )
        self._slots = Slots("syncs", SOURCES_MAX)

    def use_cache(self, directory: Path) -> None:
        self._cache = GitCache(directory, reader=self._services.admins_identity.ids)

    async def keep_only(self, source_ids: set[str]) -> None:
        """Discard what this node has cached for other sources."""
        self._memory.keep_only(source_ids)
        await self._cache.keep_only(source_ids)

    async def poll(self, name: str) -> None:
        """Follow the branch. Raises VersionChanged if another change came first."""
        async with self._slots.hold(name):
            await self._poll_or_record(name)

    async def request(self, name: str, body: SyncBody, by: str, *, by_admin: bool = False) -> Plan:
        """Sync for a user and return the applied plan. Raises Invalid or Conflict otherwise."""
        await self._client.replica.barrier()  # without a quorum, an outdated source may look synced
        shown = find_source(self._client.state, name)
        reviewed = body.commit or body.expect_commit or _reviewable_commit(shown)
        options = SyncOptions(
            manual=True, reset=body.reset, take_over=body.take_over, by_admin=by_admin
        )
        async with self._slots.hold(name):
            for _ in range(_ATTEMPTS):
                source = find_source(await self._client.read(), name)
                confirmed = reviewed if body.allow_deletes and source.spec == shown.spec else ""
                with suppress(VersionChanged), handling_repetition():
                    choice = await self._choose(source, body, options, confirmed)
                    return await self._apply_choice(source, choice, options, by)
        raise NotReady(
            f"source {name} or its jobs kept changing during the sync, so it applied nothing",
            hint="Try again in a few seconds.",
        )

    # Polls

    async def _poll_or_record(self, name: str) -> None:
        source = find_source(await self._client.read(), name)
        try:
            await self._poll(source)
        except GitError as error:
            await self.results.record_failure(source, error)

    async def _poll(self, source: Source) -> None:
        options = SyncOptions(manual=source.spec.manual)
        inputs = self._memory.inputs()
        kept_files(self._services.cache, source.id)  # unused, they would be gone by the next commit
        async with self._fetch(source) as files:
            pin = source.applied if await self._stays_pinned(source, files) else None
            commit = files.commit.id
            instead_of = ""
            skipped_content = ""
            if pin:
                commit = pin.commit
                instead_of = pin.instead_of
                skipped_content = pin.skipped_content
            if is_stored(source, commit, instead_of):
                return
            if self._memory.shows_current_plan(source, commit):
                return
            if pin is None:
                if await self._follow_same_files(source, files):
                    return
                planned = await self._plan_head(source, files, options)
        if pin:
            planned = await self._plan_commit(source, commit, options)
        result = planned.result
        if _can_apply(result) and not (source.spec.manual and result.records):
            command = self.results.command(source, planned.commit, instead_of, skipped_content)
            rejected = await self._try_to_apply(source, result, command)
            if rejected is None:
                return
            result = rejected
        stamp = await self.results.record_plan(source, commit, planned.content, result)
        self._memory.remember_plan(source, stamp, commit, inputs)

    async def _try_to_apply(
        self, source: Source, plan: SourcePlan, command: ApplySource
    ) -> SourcePlan | None:
        """Return the plan to show if the commit is rejected."""
        try:
            await self.results.apply(source, plan, command)
        except VersionChanged:
            raise
        except (Forbidden, Invalid, NotFound, TooLarge) as error:
            return rejected_plan(source, error)
        except (Conflict, NotReady) as error:  # temporary, or else the next plan reports it
            await self.results.record_delay(source, command.commit, error.message)
            raise
        return None

    async def _stays_pinned(self, source: Source, head: CommitFiles) -> bool:
        if source.skipped_commit in ("", head.commit.id):
            return source.skips(head.commit.id)
        return source.skips(head.commit.id, await self._planner.content(source, head))

    async def _follow_same_files(self, source: Source, files: CommitFiles) -> bool:
        """Move the status to a new head that needs no reading or planning, if it is one."""
        head = files.commit
        known = await self._memory.same_files(source, files)
        if known is None:
            return False
        if source.is_at(known.id):
            await self.results.apply_same_files(source, head)
            self._memory.move(source, known, head.id)
            return True
        if source.pending and self._memory.shows_current_plan(source, known.id):
            stamp = await self.results.record_pending(source, moved_to(source.pending, head.id))
            self._memory.move(source, known, head.id, stamp)
            return True
        return False

    # Manual syncs

    async def _choose(
        self, source: Source, body: SyncBody, options: SyncOptions, confirmed: str
    ) -> _Choice:
        head = ""
        try:
            async with self._fetch(source) as files:
                head = files.commit.id
                if {body.commit, body.expect_commit, confirmed} <= {"", head}:
                    options = options._replace(allow_deletes=bool(confirmed))
                    planned = await self._plan_head(source, files, options)
                    return _Choice(planned, head, planned.content, bool(confirmed))
                content = await self._planner.content(source, files)
            return await self._choose_by_content(
                source, body, options, confirmed, head=head, head_content=content
            )
        except GitError as error:
            if not head:
                await self.results.record_failure(source, error)
            message = f"node {self._services.name} cannot fetch the source: {error.message}"
            raise Conflict(message, hint=error.hint) from None

    async def _choose_by_content(
        self,
        source: Source,
        body: SyncBody,
        options: SyncOptions,
        confirmed: str,
        *,
        head: str,
        head_content: str,
    ) -> _Choice:
        """Choose for a request that names other commits than the head."""
        contents = {"": head_content, head: head_content}
        for named in (body.commit, body.expect_commit, confirmed):
            if named not in contents:
                contents[named] = await self._content_of(source, named)
        content = contents[body.commit]
        commit = head if content == head_content else body.commit
        is_confirmed = bool(confirmed) and contents[confirmed] == content
        is_expected = contents[body.expect_commit] == head_content
        is_rollback = commit != head
        if is_rollback and is_confirmed and _was_held(source, commit):
            is_rollback = False
            if source.pending is None:  # a later commit is applied already
                raise _branch_moved(head)
        options = options._replace(allow_deletes=is_confirmed)
        planned = await self._plan_commit(source, commit, options)
        return _Choice(planned, head, head_content, is_confirmed, is_expected, is_rollback)

    async def _content_of(self, source: Source, commit: str) -> str:
        """Return the content of a commit; empty if it is unavailable, as after a force push."""
        pending = source.current_pending
        if pending and pending.commit == commit and pending.content:
            return pending.content
        with suppress(GitError):
            async with self._fetch(source, commit) as files:
                return await self._planner.content(source, files)
        return ""

    async def _apply_choice(
        self, source: Source, choice: _Choice, options: SyncOptions, by: str
    ) -> Plan:
        commit, content, result = choice.planned
        if not (choice.is_expected and _can_apply(result)):
            await self.results.require_unchanged(source)
            is_polled = commit.id == choice.head and not source.skips(commit.id, content)
            if is_polled and not source.is_at(commit.id):
                await self.results.record_plan(source, commit.id, content, result)
            raise _refusal(source, choice)
        pin = (choice.head, choice.head_content) if choice.is_rollback else ("", "")
        command = replace(
            self.results.command(source, commit, *pin),
            requested_by=by,
            reset=options.reset,
            allow_deletes=choice.is_confirmed,
            take_over=options.take_over,
        )
        await self.results.apply(source, result, command, by_admin=options.by_admin)
        if commit.id != choice.head and not choice.is_rollback:
            with suppress(CronCordError):  # the confirmed commit is applied, and polls continue
                await self._poll_or_record(source.name)
        notes = [*result.plan.notes, ended_rollback(source, result, command)]
        return replace(result.plan, applied=True, notes=list(filter(None, notes)))

    # Fetching and planning

    def _fetch(self, source: Source, commit: str = "") -> AbstractAsyncContextManager[CommitFiles]:
        return self._cache.fetch(source.id, stored_remote(self._services.vault, source), commit)

    async def _plan_commit(
        self, source: Source, commit: str, options: SyncOptions
    ) -> PlannedCommit:
        async with self._fetch(source, commit) as files:
            return await self._planner.plan(source, files, options)

    async def _plan_head(
        self, source: Source, files: CommitFiles, options: SyncOptions
    ) -> PlannedCommit:
        """Plan the head of the branch. A source whose new commit must wait is not `synced`."""
        try:
            return await self._planner.plan(source, files, options)
        except NotReady as error:
            head = files.commit.id
            if not source.skips(head) and not source.is_at(head):
                await self.results.record_delay(source, head, error.message)
            raise


def _can_apply(planned: SourcePlan) -> bool:
    return not (planned.plan.errors or planned.held)


def _reviewable_commit(source: Source) -> str:
    """Return the commit whose complete plan the source shows, if there is one."""
    pending = source.current_pending
    return pending.commit if pending and pending.state != "failed" else ""


def _was_held(source: Source, commit: str) -> bool:
    """Whether the commit was held as the head of the branch, and has never been applied."""
    pending = source.pending
    is_shown = pending is not None and (pending.commit, pending.state) == (commit, "held")
    return is_shown or commit in source.held_commits


def _branch_moved(head: str) -> Conflict:
    return Conflict(
        f"the branch has moved to commit {short_commit(head)}, which has other jobs, so nothing "
        "was applied",
        hint="Review that commit, then sync again.",
    )


def _refusal(source: Source, choice: _Choice) -> Conflict | Invalid:
    if not choice.is_expected:
        return _branch_moved(choice.head)
    commit = choice.planned.commit.id
    result = choice.planned.result
    errors = result.plan.errors[:_ERRORS_SHOWN]
    if not errors:
        return Conflict(
            f"commit {short_commit(commit)} is held because {result.held}",
            hint=confirmation_hint(source.name, commit, is_head=commit == choice.head),
        )
    hints = dict.fromkeys(it.hint for it in errors if it.hint)
    return Invalid(
        [FieldError(error_subject(it), it.message) for it in errors],
        hint=" ".join((f"Commit {short_commit(commit)} was not applied.", *hints)),
    )
