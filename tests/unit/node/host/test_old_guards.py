"""The guards of release 0.6.0. `tests/rollout` repairs one under systemd."""

from croncord.node.host import old_guards

UNIT = "[Unit]\nDescription=CronCord run of a.service\n{}=a.service\n\n[Service]\nExecStart=flock\n"


def test_only_old_guards_lose_their_order_and_cause_a_reload(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setattr(old_guards, "run_systemctl", calls.append)
    guard, other = tmp_path / "croncord-guard-01.service", tmp_path / "run-u1.service"
    for it in (guard, other):
        it.write_text(UNIT.format("After"))

    for _ in range(2):
        old_guards.repair_old_guards(tmp_path)

    assert guard.read_text() == UNIT.format("JoinsNamespaceOf")
    assert (other.read_text(), calls) == (UNIT.format("After"), ["daemon-reload"])
