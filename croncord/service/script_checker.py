"""The check of a script, for the editor and for the warnings of a job: static checks and syntax.

It finds syntax errors, a missing or second shebang, and pipes that hide a failure, without running
the script.
"""

import asyncio
import hashlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.jobs.imported_lines import crontab_line
from croncord.domain.model import JobSpec
from croncord.errors import NotReady
from croncord.operations.job_plans import ABOUT_SCRIPT
from croncord.protocol.script_syntax import (
    Finding,
    Language,
    SyntaxCheck,
    SyntaxResult,
    SyntaxStatus,
)
from croncord.service.concurrency_limit import Slots
from croncord.service.jobs.script_check import (
    ScriptFacts,
    other_language,
    script_facts,
    variable_warnings,
)
from croncord.text.crontab_line import CrontabLine
from croncord.text.script_text import normalize_script

REQUEST_SECONDS: Final = 10.0
"""The time for the syntax checks of one request. The next request continues with the others."""
RETRY_SECONDS: Final = 60.0
"""An open job page would otherwise repeat a failing check with each refresh."""
CACHED_MAX: Final = 20_000
_CONCURRENT_CHECKS: Final = 2
"""The syntax checks that a node runs at the same time."""
_BATCH_SCRIPTS: Final = 200
_BATCH_CHARACTERS: Final = 200_000
_LANGUAGE_LINES: Final = 50
NOT_CHECKED: Final = (
    f"{ABOUT_SCRIPT}: the syntax was not checked, because the check did not finish on this node. "
    "Check the job again in a minute."
)


class Script(NamedTuple):
    text: str
    in_container: bool
    line: CrontabLine | None = None

    @classmethod
    def of(cls, spec: JobSpec) -> "Script":
        return cls(spec.script, bool(spec.container.image), crontab_line(spec))

    @property
    def key(self) -> bytes:
        data = self.text.encode(errors="surrogatepass")
        return hashlib.sha256(data).digest() + bytes([self.in_container, self.line is not None])


class Verdict(NamedTuple):
    findings: tuple[Finding, ...]
    syntax: SyntaxStatus
    expires_at: float = float("inf")


class _Unchecked(NamedTuple):
    key: bytes
    text: str
    facts: ScriptFacts


class ScriptChecker:
    """Checks scripts, one process per caller and two in all, and caches the results by content."""

    def __init__(self, check_syntax: SyntaxCheck | None) -> None:
        self._check_syntax = check_syntax
        self._slots = Slots("script checks", _CONCURRENT_CHECKS)
        self._cache: dict[bytes, Verdict] = {}

    async def verdicts(
        self, caller: str, scripts: Iterable[Script], *, deadline: float | None = None
    ) -> list[Verdict]:
        """Return a verdict for each script. `deadline` is in the event loop's time."""
        now = asyncio.get_running_loop().time()
        keys: list[bytes] = []
        found: dict[bytes, Verdict] = {}
        unchecked: dict[Language, list[_Unchecked]] = {}
        async for script in paced(scripts):
            keys.append(key := script.key)
            if key in found:
                continue
            if (cached := self._cache.get(key)) and cached.expires_at > now:
                found[key] = self._remember(key, cached)
                continue
            facts = script_facts(script.text, in_container=script.in_container, line=script.line)
            if facts.language and self._check_syntax and script.text.strip():
                found[key] = Verdict(tuple(facts.findings), "failed")
                entry = _Unchecked(key, normalize_script(script.text), facts)
                unchecked.setdefault(facts.language, []).append(entry)
            else:
                found[key] = self._remember(key, Verdict(tuple(facts.findings), "unsupported"))
        deadline = deadline or now + REQUEST_SECONDS
        if unchecked and now < deadline:
            with suppress(TimeoutError, NotReady):
                async with asyncio.timeout_at(deadline):
                    for language, entries in unchecked.items():
                        await self._add_syntax(caller, language, entries, found)
        return [found[key] for key in keys]

    async def _add_syntax(
        self,
        caller: str,
        language: Language,
        entries: Sequence[_Unchecked],
        found: dict[bytes, Verdict],
    ) -> None:
        assert self._check_syntax is not None
        # Python starts slowly, but can check many scripts. A shell checks one.
        batch_size = _BATCH_SCRIPTS if language == "python" else 1
        for batch in _batches(entries, batch_size):
            async with self._slots.hold(caller):
                results = await self._check_syntax([it.text for it in batch], language)
            async for entry, result in paced(zip(batch, results, strict=True)):
                found[entry.key] = self._remember(entry.key, _verdict(entry, result))

    def _remember(self, key: bytes, verdict: Verdict) -> Verdict:
        self._cache.pop(key, None)
        self._cache[key] = verdict
        if len(self._cache) > CACHED_MAX:
            del self._cache[next(iter(self._cache))]
        return verdict


def _batches(entries: Sequence[_Unchecked], size: int) -> Iterator[list[_Unchecked]]:
    batch: list[_Unchecked] = []
    characters = 0
    for entry in entries:
        characters += len(entry.text)
        if batch and (len(batch) == size or characters > _BATCH_CHARACTERS):
            yield batch
            batch = []
            characters = len(entry.text)
        batch.append(entry)
    yield batch


def _verdict(entry: _Unchecked, result: SyntaxResult) -> Verdict:
    errors = result.errors
    facts = entry.facts
    if errors and facts.language != "python":
        other = other_language(entry.text, facts.interpreter, lines=_LANGUAGE_LINES)
        errors = (other,) if other else errors
    # A shell reports an unexpected end on the line after the last.
    findings = (*facts.findings, *((min(line, facts.lines), text) for line, text in errors))
    if result.status == "failed":
        return Verdict(findings, "failed", asyncio.get_running_loop().time() + RETRY_SECONDS)
    return Verdict(findings, result.status)


class ScriptWarnings:
    """The warnings about scripts and variables in one request, whose checks share a deadline.

    The node that responds checks the syntax with its own shells and Python. The warnings appear on the
    job's page, in the CLI, and in plans, bulk edits and imports. A git source shows them once it has
    applied the commit.

    It does not check other languages, or the syntax of a newer Python than its own.
    """

    def __init__(self, checker: ScriptChecker, caller: str) -> None:
        self._checker = checker
        self._caller = caller
        self._deadline = asyncio.get_running_loop().time() + REQUEST_SECONDS

    async def prepare(self, specs: Iterable[JobSpec]) -> None:
        """Check many scripts together, which is faster than one at a time."""
        await self._checker.verdicts(self._caller, map(Script.of, specs), deadline=self._deadline)

    async def of(self, spec: JobSpec) -> list[str]:
        scripts = [Script.of(spec)]
        [verdict] = await self._checker.verdicts(self._caller, scripts, deadline=self._deadline)
        found = [f"{ABOUT_SCRIPT}, line {line}: {text}." for line, text in verdict.findings]
        if verdict.syntax == "failed":
            found.append(NOT_CHECKED)
        return [*found, *variable_warnings(spec)]
