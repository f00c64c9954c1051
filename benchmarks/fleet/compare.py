"""Measures what a fleet costs its members, beside the previous release.

    python benchmarks/fleet/compare.py [--workers 1000] [--data DIRECTORY]
    python benchmarks/fleet/compare.py --alone --only kill-leader kill-all
    python benchmarks/fleet/compare.py --sizing
    python benchmarks/fleet/compare.py --autonomous --only burst

See `benchmarks/README.md` for the method. The exit status is 1 if this checkout broke a guarantee or
could not be measured. The logs are then kept.
"""

import argparse
import resource
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

sys.path.extend(
    str(Path(__file__).resolve().parents[1] / it) for it in ("aims", "cluster", "scale")
)

from comparing import NO_WORSE, Row, compile_sources, number_text
from harness import machine
from hosts import JOBS_PER_HOST, Plan, Version, progress, running
from meters import Figures
from phases import Phases
from shifted_clock import slow_down

from tests import ROOT
from tests.support.releases import releases

BASELINE = releases()[-1].version.removesuffix(".dev0")
PHASES = {
    "idle": Phases.idle,
    "steady": Phases.steady,  # first, because a version that fails the burst gets an empty history
    "burst": Phases.burst,
    "kill-leader": Phases.kill_leader,
    "kill-all": Phases.kill_all,
    "outage": Phases.outage,
}
LABELS = {
    "leader_ms": ("CPU time of the leader", "ms/run"),
    "follower_ms": ("CPU time of a follower", "ms/run"),
    "gross_leader_ms": ("CPU time of the leader, with its idle use", "ms/run"),
    "ready": ("all members ready after", "s"),
    "median_start": ("median start delay", "s"),
    "last_start": ("last start", "s"),
    "last_result": ("last result", "s"),
    "wchar_kb": ("written by a member (wchar)", "kB/run"),
    "write_bytes_kb": ("written by the kernel (write_bytes)", "kB/run"),
    "stored_kb": ("growth of history and log files", "kB/run"),
    "commits": ("commits of history and logs", "/run"),
    "commands": ("Raft entries", "/run"),
    "sent_kb": ("sent by the leader", "kB/s"),
    "memory": ("memory of the largest member", "MiB"),
    "dropped": ("dropped worker connections", ""),
    "elections": ("leader changes", ""),
    "unstarted": ("runs that never started", ""),
    "unfinished": ("runs without a result at the time limit", ""),
    "faults": ("doubled runs; missing records, results, logs", ""),
    "workers_ms": ("simulated workers: CPU time", "ms/run"),
    "lag": ("simulated workers: longest lag", "s"),
}
AIMS: dict[str, Figures] = {
    "idle": {"sent_kb": NO_WORSE, "memory": NO_WORSE},
    "burst": {
        "leader_ms": NO_WORSE,
        "follower_ms": NO_WORSE,
        "last_start": NO_WORSE,
        "memory": NO_WORSE,
    }
    | {"dropped": 0, "elections": 0, "unstarted": 0},
    "steady": {"wchar_kb": NO_WORSE, "unstarted": 0},
    "outage": {"elections": 0},
}
"""The highest ratios to the baseline, with 1,000 workers. An aim of 0 is a count."""
AUTONOMOUS_AIMS: dict[str, Figures] = {
    "idle": {"sent_kb": 1.1, "memory": 1.1},
    "burst": dict.fromkeys(("leader_ms", "follower_ms", "last_start", "wchar_kb", "memory"), 1.1)
    | {"dropped": 0, "elections": 0, "unstarted": 0},
    "steady": {"wchar_kb": 1.1, "unstarted": 0},
    "outage": {"elections": 0},
}
"""The same for autonomous jobs beside ordinary ones, with 10% for the variation between runs."""
SIZES = (10, 100, 1000)
RUNS_PER_HOST_AND_DAY = 432
"""The load of the sizing table: five runs per second with 1,000 hosts."""

Results = dict[str, Figures]


def _measure(plan: Plan, options: argparse.Namespace, scratch: Path) -> Results:
    """Run the phases. After one that fails or leaves runs behind, the next gets a fresh fleet."""
    compile_sources(plan.members.source, plan.workers.source)
    results: Results = {}
    remaining = list(options.only)
    while remaining:
        directory = scratch / f"{plan.members.name}-{plan.size}-{remaining[0]}"
        phase = None
        try:
            with running(plan, options.data or scratch / "prepared", directory) as hosts:
                phases = Phases(hosts, results, options.profile, options.patience)
                while remaining:
                    phase = remaining.pop(0)
                    progress(f"{plan.members.name}: {phase}")
                    figures = results[phase] = {}
                    PHASES[phase](phases)
                    progress("  " + " ".join(f"{name}={it:.4g}" for name, it in figures.items()))
                    if figures.get("faults") or figures.get("unstarted"):
                        break
        except Exception:  # noqa: BLE001 - the table shows what is missing
            traceback.print_exc()
            if phase in (None, "idle"):
                break
    return results


def _is_sound(results: Results, phases: list[str]) -> bool:
    return all(
        results.get(it) and (it == "idle" or results[it].get("faults") == 0) for it in phases
    )


def _print_comparison(ours: Results, baseline: Results, options: argparse.Namespace) -> None:
    left, right = ("autonomous", "ordinary") if options.autonomous else ("checkout", BASELINE)
    all_aims = AUTONOMOUS_AIMS if options.autonomous else AIMS
    print(f"{left:>68} {right:>9} {'':<6} {'ratio':>7} {'aim':>5}")
    for phase in options.only:
        aims = all_aims.get(phase, {}) | ({} if phase == "idle" else {"faults": 0})
        for name, (what, per_run) in LABELS.items():
            value, control = (it.get(phase, {}).get(name) for it in (ours, baseline))
            aim = aims.get(name)
            if not value and not control and aim is None:
                continue
            unit = per_run.replace("/run", "/s") if phase == "idle" else per_run
            ratio, verdict = None, "NOT MEASURED"
            if value is not None:
                row = Row(what, value, None if aim == 0 else control or 0, unit, aim)
                ratio, verdict = row.ratio, row.verdict if baseline or not aim else ""
            values = f"{number_text(value):>9} {number_text(control):>9} {unit:<6}"
            judged = f"{number_text(ratio):>7} {number_text(aim):>5} {verdict}"
            print(f"{phase:<12} {what:<45} {values} {judged}".rstrip())


def _sizing_column(count: int, results: Results) -> Figures:
    idle, burst, steady = results["idle"], results["burst"], results["steady"]
    runs = RUNS_PER_HOST_AND_DAY * count
    return {
        "Jobs": JOBS_PER_HOST * count,
        "Runs per day": runs,
        "Leader's idle CPU use, % of a core": idle["leader_ms"] / 10,
        "Leader's CPU time per run in a burst, ms": burst["leader_ms"],
        "Last start in a burst, s": burst["last_start"],
        "Memory, MiB": max(burst["memory"], steady["memory"]),
        "Disk space per 30 days of history, GB": 30 * runs * burst["stored_kb"] / 1e6,
        "Writes per day, GB": runs * steady["wchar_kb"] / 1e6,
        "The same in whole cache pages, GB": runs * steady["write_bytes_kb"] / 1e6,
        "Leader's idle outgoing traffic, kB/s": idle["sent_kb"],
    }


def _print_sizing(results: dict[int, Results]) -> None:
    columns = [_sizing_column(*it) for it in results.items()]
    print("| Hosts |", " | ".join(f"{it:,}" for it in results), "|")
    print("|---" * (1 + len(columns)) + "|")
    for what in columns[0]:
        print(f"| {what} |", " | ".join(number_text(it[what]) for it in columns), "|")


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    add = parser.add_argument
    add("--workers", type=int, nargs="+", metavar="N", help="default: 1000")
    add("--only", nargs="+", choices=PHASES, default=["burst", "steady", "outage"])
    add("--alone", action="store_true", help="skip the baseline")
    add(
        "--old-workers", action="store_true", help=f"upgrade only the members of a {BASELINE} fleet"
    )
    add(
        "--sizing", action="store_true", help="print the manual's table for 10, 100 and 1,000 hosts"
    )
    add("--autonomous", action="store_true", help="compare autonomous jobs with ordinary ones")
    add("--source", type=Path, default=ROOT, help="the checkout to measure")
    add("--data", type=Path, help="keep prepared fleets in this directory for the next run")
    add("--profile", type=Path, help="write CPU profiles to this directory; needs py-spy on PATH")
    add("--patience", type=float, default=120, help="seconds to wait for the runs of a burst")
    add("--slow", type=float, default=1, metavar="N", help="run all clocks N times slower")
    add("--port", type=int, default=21000, help="the first of six ports of a new fleet")
    add("--keep", action="store_true", help="keep the members' logs and data")
    options = parser.parse_args()
    if options.profile and not shutil.which("py-spy"):
        parser.error("--profile needs py-spy on PATH")
    if options.autonomous and options.old_workers:
        parser.error("--autonomous measures only this checkout; omit --old-workers")
    wanted = {*options.only}
    if wanted & {"burst", "steady"}:
        wanted.add("idle")
    options.only = [it for it in PHASES if it in wanted]
    if options.sizing:  # writes are more realistic with the burst's history
        options.only = ["idle", "burst", "steady"]
    options.workers = options.workers or (SIZES if options.sizing else SIZES[-1:])
    return options


def main() -> int:
    options = _options()
    slow_down(options.slow)
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    scratch = Path(tempfile.mkdtemp(prefix="croncord-fleet-"))
    progress(f"{machine()}; logs in {scratch}")
    ours = Version("checkout", options.source.resolve())
    old = Version(BASELINE, releases()[-1].source)
    if options.autonomous:
        ours, old = Version("autonomous", ours.source, has_autonomous_jobs=True), ours
    results = {}
    for count in options.workers:
        plan = Plan(ours, old if options.old_workers else ours, count, options.port)
        results[count], baseline = _measure(plan, options, scratch), {}
        if not options.alone and not options.sizing:
            baseline = _measure(Plan(old, old, count, options.port), options, scratch)
        print(f"\n{count:,} workers, {JOBS_PER_HOST * count:,} jobs; {machine()}")
        if options.slow != 1:
            print(f"Delays and rates are on a clock that ran {options.slow:g} times slower.")
        _print_comparison(results[count], baseline, options)
    is_sound = all(_is_sound(it, options.only) for it in results.values())
    if options.sizing and is_sound:
        _print_sizing(results)
    if is_sound and not options.keep:
        shutil.rmtree(scratch)
    else:
        progress(f"kept the logs in {scratch}")
    return int(not is_sound)


if __name__ == "__main__":
    sys.exit(main())
