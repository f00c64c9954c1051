"""No account or worker causes or receives more than its rights allow.

The limited accounts and the worker w2 belong to team a.
"""

from tests.simulation.promises.facts import Violation

RIGHTS = "rights"
_ABOUT_JOBS = ("/jobs", "/deleted-jobs", "/runs", "/failures", "/problems")
_ABOUT_RUNS = ("/run", "/pause", "/resume", "/mute", "/unmute", "/kill", "/continue", "/backfill")
_ABOUT_RUNS += ("rerun", "acknowledge")


def exceeded_by_account(history, it):
    # Whoever has a job's URL may use it.
    if it.account == "admin" or "{key}" in it.route:
        return
    revoked_at = history.revoked.get(it.account)
    # Exception: a restore brings back the tokens of its backup.
    if revoked_at and not history.gap_at(revoked_at) and 200 <= it.status < 300:
        yield Violation(RIGHTS, "revoked", f"{it.account} can still use {it.request}")
    jobs = {key: job for _, setup in history.setups for key, job in setup.jobs.items()}
    for word in (word for key, job in jobs.items() if job.tag != "a" for word in (key, job.name)):
        if word in it.response and word not in it.request:
            yield Violation(RIGHTS, "receives", f"{it.account} sees {word} in {it.request}")
        if word in it.commands:
            yield Violation(RIGHTS, "causes", f"{it.account} changes {word} with {it.request}")
    if it.commands and not _may_change(it.account, it.route.split()[1]):
        yield Violation(RIGHTS, "causes", f"{it.account} may not {it.request}")


def _may_change(account, path):
    if account == "viewer" or not path.startswith(_ABOUT_JOBS):
        return False
    return account == "team" or path.endswith(_ABOUT_RUNS)


def exceeded_by_workers(history):
    for it in history.scripts:
        if it.node == "w2" and not it.job.startswith("a-"):
            yield Violation(RIGHTS, "a worker runs", str(it))
    received = b"".join(history.received["w2"])
    for text in (b"work of b-", b"B_PASSWORD"):
        if text in received:
            yield Violation(RIGHTS, "a worker receives", f"w2 has got {text}")
    for it in history.commands:
        if it.by in ("node:w1", "node:w2", "") and it.kind in ("PauseJob", "PauseCluster"):
            yield Violation(RIGHTS, "a worker causes", f"{it.by}: {it.kind}")
