"""Plans that search for planted bugs: short scenarios under a few plain faults.

A bug that needs a rare meeting of circumstances has a plan of its own, in which they are common.
"""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from croncord.domain.model import Misfire, Retention, Retries, Target
from croncord.scheduler.planner_input import PlannerTimeouts
from tests.simulation.cluster.faults import OUTAGES_SECONDS
from tests.simulation.cluster.scenario import Plan
from tests.simulation.cluster.workload import ACTIONS
from tests.simulation.cluster.world import Habits

FAULTS = (
    frozenset({"crash"}),
    frozenset({"crash", "cut", "freeze"}),
    frozenset({"crash", "cut", "freeze"}),
    frozenset({"crash", "member", "wipe"}),
)


@dataclass(frozen=True)
class BugSearch:
    """What the scenarios of a bug are made of, where it is not what everybody's are."""

    faults: frozenset[str]
    narrowed: Mapping[str, Sequence[object]]
    actions: Mapping[str, int] = field(default_factory=lambda: ACTIONS)
    user_pause_seconds: float = 2.0
    fault_seconds: float = 90.0
    outages_seconds: Sequence[float] = OUTAGES_SECONDS


_PLAIN: Mapping[str, Sequence[object]] = {
    "start_at": (None,),
    "end_at": (None,),
    "pause_after_failures": (None,),
    "after": ((),),
    "calendars": ((),),
    "locks": ((),),
    "jitter_seconds": (0,),
}

_OFTEN: Mapping[str, Sequence[object]] = {
    **_PLAIN,
    "script": ("play 0.5 0 0",),
    "schedule": (("@every 15s",), ("*/10 * * * * *",)),
}

SEARCHES: Mapping[str, BugSearch] = {
    "each_node_believes_its_own_clock": BugSearch(frozenset({"stray"}), _OFTEN, {"trigger": 1}),
    "scripts_go_by_the_leaders_clock_alone": BugSearch(
        frozenset({"clock"}), _OFTEN, {"trigger": 1}
    ),
    "what_a_wrong_clock_decided_stays": BugSearch(
        frozenset({"ahead"}), _OFTEN, {"trigger": 1}, outages_seconds=(15.0, 30.0)
    ),
    "a_machine_that_starts_anew_gets_no_row": BugSearch(
        frozenset({"crash"}),
        {**_OFTEN, "schedule": (("@manual",),), "target": (Target(on_boot=True),)},
        {"trigger": 1},
    ),
    "a_plan_does_not_see_its_own_orders": BugSearch(
        frozenset({"chaos"}),
        {
            **_PLAIN,
            "script": ("play 2.0 0 0", "play 5.0 0 0"),
            "schedule": (("@every 2s",), ("@every 3s",)),
            "overlap": ("allow",),
            "target": (Target(labels={"zone": "b"}),),
        },
        {"label": 1},
        user_pause_seconds=0.5,
    ),
    "all_late_ticks_are_passed_over": BugSearch(
        frozenset({"crash", "freeze"}),
        {
            **_OFTEN,
            "schedule": (("@every 2s",), ("*/3 * * * * *",)),
            "retention": (Retention(runs=5),),
        },
        {"trigger": 1},
        outages_seconds=(70.0, 90.0),
    ),
    "caught_up_all_at_once": BugSearch(
        frozenset({"crash", "freeze"}),
        {
            **_PLAIN,
            "script": ("play 0.5 0 0",),
            "schedule": (("@every 5s",), ("*/10 * * * * *",)),
            "misfire": (Misfire(policy="run_all", window_seconds=600, per_minute=6),),
        },
        {"trigger": 1},
    ),
    "late_result_overwrites_a_retry": BugSearch(
        frozenset({"cut", "freeze"}),
        {
            **_PLAIN,
            "script": ("play 20.0 0 0",),
            "schedule": (("@every 10s",), ("*/15 * * * * *",)),
            "delivery": ("at_least_once",),
            "retries": (Retries(count=3, delay_seconds=0),),
            "timeout_seconds": (None,),
        },
        {"trigger": 1},
    ),
    "notes_of_an_old_disk_are_believed": BugSearch(
        frozenset({"rollback"}),
        {
            **_PLAIN,
            "script": ("play 20.0 0 0",),
            "schedule": (("@every 5s",),),
            "overlap": ("allow",),
            "delivery": ("at_most_once",),
            "timeout_seconds": (None,),
        },
        {"trigger": 1},
    ),
    "pause_is_not_seen_by_decisions_under_way": BugSearch(
        frozenset({"chaos"}),
        {**_OFTEN, "schedule": (("@every 2s",),), "overlap": ("allow",), "target": (Target(),)},
        {"pause": 1, "resume": 1},
        user_pause_seconds=0.5,
        fault_seconds=30.0,
    ),
    "what_left_no_trace_before_a_power_cut_never_began": BugSearch(
        frozenset({"crash"}),
        {**_OFTEN, "script": ("play 20.0 0 0",), "overlap": ("allow",)},
        {"trigger": 1},
        user_pause_seconds=0.5,
    ),
    "who_comes_back_late_is_not_heard": BugSearch(
        frozenset({"alone"}),
        {
            **_PLAIN,
            "script": ("play 300.0 0 0",),
            "schedule": (("@every 20s",),),
            "overlap": ("skip",),
            "delivery": ("at_most_once",),
            "timeout_seconds": (None,),
            "target": (Target(),),
        },
        {"trigger": 1},
        fault_seconds=200.0,
        outages_seconds=(70.0, 90.0),
    ),
    "what_is_out_of_sight_goes_on": BugSearch(
        frozenset({"alone"}),
        {
            **_PLAIN,
            "script": ("play 300.0 0 0",),
            "schedule": (("@every 300s",),),
            "overlap": ("replace",),
            "delivery": ("at_least_once",),
            "kill_grace_seconds": (0,),
            "timeout_seconds": (None,),
            "target": (Target(),),
        },
        {"trigger": 1},
        user_pause_seconds=1.2,
        fault_seconds=400.0,
        outages_seconds=(70.0, 90.0),
    ),
}


def search_plan(seed: int, name: str = "") -> Plan:
    """Draw the scenario of a seed in the search for the bug of a name."""
    rng = random.Random(f"hunt {seed}")
    plan = Plan(
        seed=seed,
        jobs=8,
        faults=FAULTS[seed % len(FAULTS)],
        calm_seconds=5.0,
        fault_seconds=90.0,
        user_pause_seconds=2.0,
        habits=Habits(believes_seconds=rng.choice([1.5, 40.0]), snapshot_entries=30),
        limits=PlannerTimeouts(lost_after_seconds=rng.choice([8.0, 20.0])),
    )
    search = SEARCHES.get(name)
    if search is None:
        return plan
    return replace(
        plan,
        faults=search.faults,
        narrowed=search.narrowed,
        actions=search.actions,
        user_pause_seconds=search.user_pause_seconds,
        fault_seconds=search.fault_seconds,
        outages_seconds=search.outages_seconds,
    )
