"""What `croncord doctor` says about jobs that an earlier release has adopted."""

import argparse
from types import SimpleNamespace

from croncord.features.discovery.changes import doctor


async def test_older_adoptions_are_named_without_a_warning():
    async def call(*_):
        return SimpleNamespace(value=SimpleNamespace(items=["backup"], not_autonomous=[]))

    parser = argparse.ArgumentParser()
    parser.set_defaults(feature_checks=[])
    doctor.add_verbs(parser)
    [checks] = parser.get_default("feature_checks")
    [check] = await checks(SimpleNamespace(call=call))
    assert check.verdict == "ok"
    assert "run as before: backup;" in check.message
    assert "`croncord discover update --all`" in check.message
