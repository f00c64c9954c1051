"""Measures CronCord's speed against its aims, each figure beside a control from the same run.

    python benchmarks/aims/measure.py [--dkron PROGRAM] [--only GROUP ...] [--data DIRECTORY] [--json]

A row gives CronCord's value, the control's value and their ratio. A row with an aim also says `met` or
`MISSED`. Times are CPU times unless the row says otherwise. The exit status is 1 if a group failed or
could not be measured, but not for a missed aim.

`--data` keeps the generated history (1.5 GB) for the next run. Delete it after a day, because the
history ends when it was generated.
"""

import argparse
import contextlib
import json
import shutil
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path

sys.path += [
    str(Path(__file__).resolve().parents[1] / it) for it in ("cluster", "planner", "scale")
]

# Found by the line above.
import dkron_rows
import first_run_rows
import forecast_rows
import growth_rows
import incident_rows
import process_rows
import read_rows
import search_rows
import start_rows
from comparing import Row, Setup, UnavailableError, number_text
from harness import machine

GROUPS: dict[str, Callable[[Setup], Iterable[Row]]] = {
    "mix": read_rows.reader_mix,
    "again": read_rows.repeated_pages,
    "lists": read_rows.lists,
    "tab": read_rows.open_job_list,
    "dkron": dkron_rows.beside_dkron,
    "cli": process_rows.commands,
    "search": search_rows.searches,
    "idle": process_rows.footprints,
    "incident": incident_rows.incident,
    "workflows": growth_rows.workflows,
    "item": growth_rows.item_page,
    "files": growth_rows.file_waits,
    "every-node": growth_rows.every_node,
    "forecast": forecast_rows.forecasts,
    "tab-log": forecast_rows.open_tab,
    "git": growth_rows.commits,
    "first-run": first_run_rows.first_runs,
    "distant": start_rows.distant_nodes,
    "burst": start_rows.burst,
}
YEAR_OLD_GROUPS = ("mix", "again", "lists", "tab")
"""They share their members, which are stopped before any other group starts."""


def _line(group: str, row: Row) -> str:
    values = f"{number_text(row.value):>8} {number_text(row.control):>8} {row.unit:<7}"
    ratio = number_text(row.ratio)
    text = f"{group:<10} {row.what:<72} {values} {ratio:>6} {row.aim_text:>7} {row.verdict}"
    return text.rstrip() + (f"\n{'':<13}{row.note}" if row.note else "")


def _measure(group: str, setup: Setup, *, as_json: bool) -> list[str]:
    """Print the rows of a group as they arrive; returns their verdicts."""
    verdicts = []

    def show(fields: dict[str, object], text: str) -> None:
        verdicts.append(str(fields["verdict"]))
        print(json.dumps({"group": group, **fields}) if as_json else text, flush=True)

    try:
        for row in GROUPS[group](setup):
            show({**row._asdict(), "ratio": row.ratio, "verdict": row.verdict}, _line(group, row))
    except Exception as error:  # noqa: BLE001 - the other groups still run
        if not isinstance(error, UnavailableError):
            traceback.print_exc()
        reason = str(error).partition("\n")[0] or repr(error)
        show({"verdict": "NOT MEASURED", "note": reason}, f"{group:<10} NOT MEASURED: {reason}")
    return verdicts


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--dkron", type=Path, default=shutil.which("dkron"), metavar="PROGRAM")
    parser.add_argument("--only", nargs="+", choices=GROUPS, default=GROUPS)
    parser.add_argument("--data", type=Path, help="where the generated history is kept")
    parser.add_argument("--json", action="store_true", help="print one JSON object per line")
    options = parser.parse_args()
    remarks = sys.stderr if options.json else sys.stdout
    columns = f"{'value':>8} {'control':>8} {'':<7} {'ratio':>6} {'aim':>7}"
    print(f"{machine()}\n{'group':<10} {'what, to which control':<72} {columns}", file=remarks)
    verdicts, seconds = [], {}
    with tempfile.TemporaryDirectory(prefix="croncord-aims-") as scratch:
        setup = Setup((options.data or Path(scratch)).resolve(), options.dkron)
        with contextlib.closing(setup):
            for group in (it for it in GROUPS if it in options.only):
                began = time.monotonic()
                if group not in YEAR_OLD_GROUPS:
                    setup.close()
                verdicts += _measure(group, setup, as_json=options.json)
                seconds[group] = time.monotonic() - began
    counts = ", ".join(f"{verdicts.count(it)} {it}" for it in ("met", "MISSED", "NOT MEASURED"))
    each = ", ".join(f"{group} {took:.0f}" for group, took in seconds.items())
    print(f"\n{counts}; {machine()}\n{sum(seconds.values()):.0f} s: {each}", file=remarks)
    return int("NOT MEASURED" in verdicts)


if __name__ == "__main__":
    sys.exit(main())
