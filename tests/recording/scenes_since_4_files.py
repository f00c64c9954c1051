"""Runs that wait for files, since feature level 4."""

from datetime import date

from croncord.domain.model import WaitCondition
from croncord.state.waiting.commands import BeginWaits, WaitPlan
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from tests.recording.scene import Scene, scene

DAY = date(2025, 12, 31)


@scene
def each_new_file_goes_to_one_run() -> Scene:
    """A used file and a path of another date are ignored; a file with the same ctime is not."""
    cluster = Scene()
    job = cluster.job("load", wait_for=(WaitCondition(file="/in/{date:%y%m%d}-*", new=True),))
    for _ in range(2):
        cluster.wait(1)
        run = cluster.run(job, business_date=DAY)
        plan = WaitPlan(run_id=run.id, business_date=DAY, days=(None,), until=None)
        cluster.do(BeginWaits, plans=(plan,))
        for path in ("/in/251230-a", "/in/251231-b", "/in/251231-a"):
            finding = Finding(run_id=run.id, files=((1, path),))
            cluster.do(ReportFiles, node="n1", findings=(finding,))
    return cluster
