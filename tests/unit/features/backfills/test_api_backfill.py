import pytest

PATH = "/api/v1/jobs/backup/backfill"
RANGE = {"since": "2026-01-01T00:00:00Z", "until": "2026-01-03T00:00:00Z"}


async def test_a_backfill_is_started_listed_and_cancelled(api):
    await api.backend.job(schedule="0 */6 * * *")
    answer = await api.ask("POST", PATH, json=RANGE, role="operator")
    assert answer.status == 202, await answer.text()
    made = await answer.json()
    assert (made["waiting"], made["running"]) == (8, 0)
    assert (made["since"], made["until"]) == (
        "2026-01-01T00:00:00.000Z",
        "2026-01-02T18:00:00.000Z",
    )
    assert (await api.get(PATH, role="viewer"))["items"] == [made]
    runs = (await api.get("/api/v1/runs?trigger=backfill"))["items"]
    assert {run["backfill"] for run in runs} == {made["id"]}
    answer = await api.ask("DELETE", f"{PATH}/{made['id']}")
    assert (answer.status, (await answer.json())["waiting"]) == (202, 0)
    assert (await api.problem("DELETE", f"{PATH}/{made['id']}"))[0] == 404


async def test_past_scheduled_runs_have_the_values_of_their_schedule(api):
    mode = {"name": "MODE", "default": "changes", "by_schedule": {"0 0 * * *": "full"}}
    await api.backend.job(schedule=["0 */12 * * *", "0 0 * * *"], parameters=[mode])
    await api.ask("POST", PATH, json=RANGE)
    runs = (await api.get("/api/v1/runs?trigger=backfill"))["items"]
    values = {run["nominal_time"][11:13]: run["environment"]["MODE"] for run in runs}
    assert values == {"00": "full", "12": "changes"}


async def test_the_same_idempotency_key_makes_one_backfill(api):
    await api.backend.job(schedule="0 */6 * * *")
    for _ in range(2):
        await api.ask("POST", PATH, json=RANGE, headers={"Idempotency-Key": "again"})
    assert [b["waiting"] for b in (await api.get(PATH))["items"]] == [8]


@pytest.mark.usefixtures("fixed_date")
async def test_what_cannot_be_backfilled_is_reported_by_field(api):
    await api.backend.job(schedule="0 */6 * * *")
    wrong = [
        ({"until": "2199-01-01T00:00:00Z"}, ["until"]),
        ({"since": "2026-01-04T00:00:00Z"}, ["since"]),
        ({"since": "2026-01-01T01:00:00Z", "until": "2026-01-01T02:00:00Z"}, ["since"]),
        ({"since": "2020-01-01T00:00:00Z"}, ["until"]),
        ({"max_parallel": 0}, ["max_parallel"]),
    ]
    for change, fields in wrong:
        assert await api.wrong_fields("POST", PATH, json={**RANGE, **change}) == fields
    assert (await api.ask("POST", PATH, json=RANGE, role="viewer")).status == 403
