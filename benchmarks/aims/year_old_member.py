"""Runs one member with a year of history until the standard input is closed.

    PYTHONPATH=SOURCE:SOURCE/benchmarks/scale python benchmarks/aims/year_old_member.py DIRECTORY

The generator and the node are those of SOURCE, which can be a release. When the member is ready, this
prints one line of JSON with its URL, its process ID and the session cookies.
"""

import json
import sys
from pathlib import Path

from year_old_cluster import ADMINS, SIZES, VIEWERS, YearOldCluster


def main() -> None:
    data = YearOldCluster.generate(Path(sys.argv[1]).resolve(), SIZES["tenth"])
    with data.running(1) as fleet:
        (node,) = fleet.nodes
        files = [it for part in ("ledger", "logs") for it in (node.data_dir / part).rglob("*")]
        member = {
            "url": node.url,
            "pid": node.process.pid,
            "cookies": {user: data.cookie(user) for user in (*ADMINS, *VIEWERS)},
            "run_count": data.run_count,
            "history_bytes": sum(512 * file.stat().st_blocks for file in files),
        }
        print(json.dumps(member), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
