"""Measures a year-old cluster under readers, queues, restarts and a slow network.

    python benchmarks/scale/table.py [--size tenth full] [--only ROW ...] [--data DIRECTORY] [--json]

Each row has a control from the same run. The nodes are real processes, and the generated jobs run on
schedule meanwhile. A row that fails is reported, and the others still run. The exit status is 1 only
for such a failure, not for a missed aim.

Generating the full size takes about ten minutes and 21 GB for three members. `--data` keeps the data
for the next run. To measure another checkout, put it into PYTHONPATH.
"""

import argparse
import contextlib
import gc
import json
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from year_old_cluster import SIZES, YearOldCluster

# isort: split
# year_old_cluster adds the directory of `stage` to the path.
import fault_rows
import reader_rows
import upkeep_rows
from harness import machine
from measuring import Bench, Result

SIZED_ROWS = {
    "memory": upkeep_rows.memory,
    "turn": reader_rows.longest_turn,
    "tags": reader_rows.tag_limited,
    "tabs": reader_rows.tabs,
    "readers": reader_rows.readers,
    "retention": upkeep_rows.retention,
    "restart": upkeep_rows.restart,
    "queue": upkeep_rows.queue,
}
"""They share one cluster. Memory and turns need a node that has served nothing; the queue stays."""
OTHER_ROWS = {"distant": fault_rows.distant, "replaced": fault_rows.replaced}


class Report:
    """Prints each result at once, as text or as one JSON object per line."""

    def __init__(self, *, as_json: bool) -> None:
        self.has_failure = False
        self._as_json = as_json

    def heading(self, text: str) -> None:
        print(f"\n{text} ({machine()})", file=sys.stderr if self._as_json else None, flush=True)

    def measure(self, row: str, size: str, results: Callable[[], Iterable[Result]]) -> None:
        began = time.monotonic()
        try:
            for result in results():
                fields = {"row": row, "size": size, **result._asdict()}
                self._print(fields, _as_text(row, result, time.monotonic() - began))
        except Exception as error:  # noqa: BLE001 - the other rows still run
            traceback.print_exc()
            self.has_failure = True
            self._print({"row": row, "size": size, "error": repr(error)}, f"{row:<10} FAILED")

    def _print(self, fields: dict[str, object], text: str) -> None:
        print(json.dumps(fields) if self._as_json else text, flush=True)


def _as_text(row: str, result: Result, seconds: float) -> str:
    figure = f"{round(result.figure, 2):g} {result.unit}"
    verdict = "met" if result.is_met else "MISSED"
    lines = [
        f"{row:<10} {result.situation:<45} {figure:>16}  {verdict:<6}  aim: {result.aim}",
        f"{result.measured}; {result.control} (measured in {seconds:.0f} s)",
        result.details,
    ]
    return f"\n{'':<13}".join(filter(None, lines))


def _measure_size(report: Report, size: str, rows: list[str], options: argparse.Namespace) -> None:
    """Measure the rows on a year-old cluster of one size."""
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="croncord-scale-")))
        data = YearOldCluster.generate((options.data or scratch).resolve() / size, SIZES[size])
        report.heading(f"{len(data.state.jobs):,} jobs and {data.run_count:,} run records")
        gc.freeze()  # a collection of the state would stall the simulated clients
        bench = Bench(data, scratch, stack, options.seconds)
        for row in rows:
            report.measure(row, size, partial(SIZED_ROWS[row], bench))


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    rows = [*SIZED_ROWS, *OTHER_ROWS]
    parser.add_argument("--size", nargs="+", choices=SIZES, default=["tenth"])
    parser.add_argument("--only", nargs="+", choices=rows, default=rows)
    parser.add_argument("--data", type=Path, help="where generated data is kept, by size")
    parser.add_argument("--seconds", type=int, default=10, help="the length of each phase")
    parser.add_argument("--json", action="store_true", help="print one JSON object per line")
    options = parser.parse_args()
    report = Report(as_json=options.json)
    if sized := [row for row in SIZED_ROWS if row in options.only]:
        for size in options.size:
            _measure_size(report, size, sized, options)
    if others := [row for row in OTHER_ROWS if row in options.only]:
        report.heading("New clusters")
    with tempfile.TemporaryDirectory(prefix="croncord-scale-") as place:
        for row in others:
            report.measure(row, "", partial(OTHER_ROWS[row], Path(place), options.seconds))
    return int(report.has_failure)


if __name__ == "__main__":
    sys.exit(main())
