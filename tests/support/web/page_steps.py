"""Plays the lines of `page_states`: goes to an address and does what a person would do there."""

import re
from contextlib import asynccontextmanager

from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL
from croncord.features.deleted_jobs.deleting import Deleter
from croncord.features.deleted_jobs.operations import DeletionBody
from croncord.operations.auth import UserRef
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.notifications.channels import SetPublicUrl
from croncord.state.sources.table import SOURCES
from tests.support.backend.absent_nodes import abandon, cut_off, store_problems
from tests.support.backend.git_source import GitSource
from tests.support.backend.leaderless_replica import Cut
from tests.support.backend.listed_hosts import finish_moves, sample_hosts
from tests.support.backend.services import ADMIN, PASSWORD, Backend, fast_directory
from tests.support.backend.workers import introduce, join
from tests.support.builders import node
from tests.support.waiting import eventually
from tests.support.web.browser_window import expect, window
from tests.support.web.job_form import add_setting
from tests.support.web.page_client import serving

_HAS_DRAFT = "Object.keys(sessionStorage).some((key) => key.startsWith('croncord-draft:'))"


@asynccontextmanager
async def player(browser, *fillings, below="", **options):
    """Give somebody at a window on a backend of their own, which the functions have filled.

    `below` is the path of its public address.
    """
    with fast_directory() as path:
        backend = await Backend.open(path, replica=Cut("n1"), nodes=("n1", "n2", "n3"))
        await backend.add_user("ada", "admin")
        for fill in fillings:
            await fill(backend)
        async with serving(backend):
            if below:
                backend.base += below
                await backend.do(SetPublicUrl(at=backend.clock.now(), url=backend.base))
            async with window(browser, backend.base, **options) as watched:
                yield Player(watched, backend)


class Player:
    """Somebody at a window on the pages of a backend, as ada whenever a line begins."""

    def __init__(self, watched, backend):
        self.watched = watched
        self.page = watched.page
        self.backend = backend
        self.is_ada = False
        self.hosts = None

    async def play(self, line):
        """Go through the steps of a line."""
        if not self.is_ada:
            await self._as("ada")
        self.is_ada = True
        links = {}
        if "{setup}" in line:
            links["setup"] = await self.backend.services.access.make_link(None, "setup")
        path, *steps = line.format(**self.backend.run_ids, **links).split(" | ")
        await self.watched.go(path)
        for step in steps:
            verb, _, what = step.partition(" ")
            await getattr(self, f"_{verb}")(what)

    async def _go(self, path):
        await self.watched.go(path)

    async def _press(self, name):
        """Press the button or link; in a dialog, which comes last in the page, there may be another."""
        pattern = re.compile(f"^{re.escape(name)}$".replace(r"\*", ".*"))
        found = self.page.get_by_role("button", name=pattern)
        found = found.or_(self.page.get_by_role("link", name=pattern))
        await found.filter(visible=True).last.click()
        await self.page.wait_for_load_state()

    async def _menu(self, subject):
        """Open the ⋯ menu of a row, or without a subject that of the page."""
        await self._press(f"More actions: {subject}" if subject else "More actions")

    async def _force(self, name):
        """Press a button that the style sheet hides, as a browser without `:has()` can."""
        button = self.page.get_by_role("button", name=name, exact=True, include_hidden=True)
        async with self.page.expect_navigation():
            await button.last.dispatch_event("click")

    async def _post(self, path):
        """Send the page's last form to a released address for which no page has a button."""
        form = self.page.locator("main form[method=post]").last
        async with self.page.expect_navigation():
            await form.evaluate("(it, path) => Object.assign(it, {action: path}).submit()", path)

    async def _open(self, summary):
        title = self.page.get_by_text(summary, exact=True).first
        if not await title.evaluate("(it) => it.closest('details')?.open"):
            await title.click()

    async def _add(self, title):
        await add_setting(self.page, title)

    async def _tick(self, label):
        await self._labelled(label).check()

    async def _untick(self, label):
        await self._labelled(label).uncheck()

    async def _fill(self, what):
        label, _, text = what.partition(": ")
        await self._labelled(label).fill(text)

    async def _choose(self, what):
        label, _, option = what.partition(": ")
        await self._labelled(label).select_option(option)

    async def _upload(self, what):
        """Choose a file for the field; it is written as on Windows."""
        label, _, text = what.partition(": ")
        body = text.replace(" / ", "\r\n").encode() + b"\r\n"
        file = {"name": "plain.sh", "mimeType": "text/plain", "buffer": body}
        await self._labelled(label).set_input_files(file)

    async def _key(self, key):
        await expect(self.page.locator("html[data-ready]")).to_be_attached()
        await self.page.keyboard.press(key)

    async def _type(self, text):
        await self.page.keyboard.type(text)

    async def _see(self, text):
        await expect(self.page.get_by_text(text).filter(visible=True).first).to_be_visible()

    async def _rest(self, _):
        """Stop typing until the browser has stored a draft."""
        await eventually(lambda: self.page.evaluate(_HAS_DRAFT), "a draft")

    async def _as(self, name):
        await self.watched.sign_in(name=name, password=PASSWORD)
        self.is_ada = False

    async def _session(self, _ends):
        await self.backend.services.users.end_sessions(ADMIN, UserRef(name="ada"))
        self.is_ada = False

    async def _others(self, what):
        """Somebody else saves or reruns the job meanwhile."""
        services, (verb, name) = self.backend.services, what.split()
        if verb == "save":
            await services.jobs.patch(ADMIN, name, {"description": "theirs"})
        else:
            await services.reruns.rerun(ADMIN, (await services.jobs.get(ADMIN, name)).last_run.id)

    async def _fail(self, names):
        """Create jobs that have failed with the same error, unless they exist."""
        for name in names.split():
            if not self.backend.replica.state.job_named(name):
                await self.backend.job(name)
                run = await self.backend.run(name)
                await self.backend.launch(run.id)
                await self.backend.finish(run.id, "failed", excerpt="no route to db")

    async def _deleted(self, names):
        """Create jobs, and delete them together."""
        for name in names.split():
            await self.backend.job(name)
        await self.backend.services.get(Deleter).delete(ADMIN, DeletionBody(jobs=(*names.split(),)))

    async def _worker(self, name):
        """Have a worker with a reusable join token, whose changed labels wait for acceptance."""
        if name not in self.backend.replica.state.nodes:
            terms = {"labels": {"team": "a"}, "only_for": ["team-a"], "ephemeral_seconds": 300}
            await join(self.backend, name, reusable=True, **terms)
        await introduce(self.backend, name, team="b")

    async def _source(self, state):
        """Add a source with a drifted job, named after its state: held or failed."""
        if state in SOURCES.of(self.backend.replica.state):
            return
        job, old, drifted = (f"{state}-{it}" for it in ("job", "old", "drifted"))
        source = GitSource(self.backend, state)
        source.push(**dict.fromkeys((job, old, drifted), ""))
        await source.set(prune=True, prune_limit=0)
        await source.sync()
        await self.backend.services.jobs.patch(
            ADMIN.overriding("outage"), drifted, {"owner": "ops"}
        )
        schedule = "soon" if state == "failed" else "@daily"
        source.push(**{job: f'schedule = "{schedule}"', old: None})
        await source.poll()

    async def _crontabs(self, _):
        """Give the nodes sample entries, unless they have them, and open their list."""
        self.hosts = self.hosts or sample_hosts(self.backend)
        await self.watched.go("/discover?refresh=true")

    async def _reschedule(self, schedule):
        """Edit the schedules of the adopted lines on n1."""
        entries = self.hosts.entries["n1"]
        entries |= {key: replace(it, schedule=schedule) for key, it in entries.items() if it.marker}

    async def _handover(self, _):
        """Let the hosts finish the requested moves, and reload the page."""
        await finish_moves(self.backend)
        await self.page.reload()

    async def _silent(self, name):
        """Have the autonomous job `local` on a node that is down."""
        backend = self.backend
        await backend.job("local", schedule="@every 24h", autonomous=True, target={"nodes": [name]})
        term = backend.replica.state.term
        await backend.do(MarkNodes(at=backend.clock.now(), term=term, down=(name,)))

    async def _awaited(self, name):
        """Have a member with two autonomous jobs that has not returned since a recovery."""
        backend = self.backend
        if not backend.replica.state.job_named(f"{name}-dump"):
            await backend.do(PutNode(at=backend.clock.now(), node=node(name, level=LEVEL)))
            await cut_off(backend, name, f"{name}-dump", f"{name}-sweep")
            await abandon(backend, name)
            await store_problems(backend)

    async def _level(self, level):
        """Have the cluster in the middle of an upgrade, or behind it."""
        self.backend.replica.state.level = int(level)

    def _labelled(self, label):
        """Return the field whose label begins like that, be it on a line of its own in the page."""
        found = self.page.get_by_label(re.compile(rf"^\s*{re.escape(label)}"))
        return found.filter(visible=True).first
