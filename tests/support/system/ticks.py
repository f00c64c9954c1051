"""A job on real hosts that uses a secret every two seconds, judged by what its scripts wrote."""

from collections import Counter
from datetime import datetime, timedelta

from tests.support.system.ssh_hosts import wait_for

VALUE = "value-of-the-job-secret"
PERIOD = timedelta(seconds=2)
SCRIPT = b'echo "$CRONCORD_NOMINAL_TIME $DB" >>/var/tmp/ticks-$(id -un)\n'


def start_ticks(member):
    member(f"printf {VALUE} | croncord secret set DB")
    member.put("tick.sh", SCRIPT)
    options = "--schedule '*/2 * * * * *' --overlap allow --secret DB"
    member(f"croncord job create tick --script tick.sh {options}")


def written(shells):
    """Return the scheduled time and the secret of every script that has run."""
    lines = [
        it for shell in shells for it in shell("cat /var/tmp/ticks-* || true").stdout.splitlines()
    ]
    return [(datetime.fromisoformat(line.split()[0]), line.partition(" ")[2]) for line in lines]


def wait_for_tick(shells):
    """Wait for a script that was scheduled after this call, and return the time of the call."""
    now = datetime.now().astimezone()
    wait_for(lambda: any(time > now for time, _ in written(shells)), 120, "a new run")
    return now


def assert_none_ran_twice(shells):
    found = written(shells)
    assert [time for time, count in Counter(time for time, _ in found).items() if count > 1] == []
    assert {secret for _, secret in found} == {VALUE}


def assert_each_ran_once(shells):
    end, start = wait_for_tick(shells), min(time for time, _ in written(shells))
    due = {start + PERIOD * number for number in range((end - start) // PERIOD + 1)}

    def missing():
        return sorted(map(str, due - {time for time, _ in written(shells)}))

    try:
        wait_for(lambda: not missing(), 60, "the last runs")
    except AssertionError:
        raise AssertionError(f"of {len(due)} runs, these were lost: {missing()}") from None
    assert_none_ran_twice(shells)
