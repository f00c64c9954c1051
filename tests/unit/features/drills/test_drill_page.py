from types import SimpleNamespace

from croncord.features.drills.pages import account
from tests.support.web.page_client import check_html


def row(**fields):
    plain = {"trigger": "schedule", "state": "succeeded", "lateness_ms": 40}
    keys = {"job_id": "j", "nominal_time": "t", "target": "", "shard_index": 0}
    return SimpleNamespace(**plain | keys | fields)


def test_every_scheduled_time_is_accounted_for():
    found = account(
        [
            row(nominal_time="1"),
            row(nominal_time="2", state="running", lateness_ms=900),
            row(nominal_time="3", state="pending", lateness_ms=None),
            row(nominal_time="4", state="missed", lateness_ms=None),
            row(nominal_time="1", target="n2"),
            row(nominal_time="9", trigger="manual", state="failed"),
        ],
        is_partial=False,
    )
    assert (len(found.rows), found.launched, found.waiting, found.not_run) == (5, 3, 1, 1)
    assert (found.doubles, found.latest_ms) == (0, 900)
    assert account([row(), row()], is_partial=False).doubles == 1


async def test_only_admins_drill_and_never_on_a_single_node(page_client):
    await page_client.sign_in("operator")
    assert (await page_client.get("/cluster/drill")).status == 403
    assert (await page_client.post("/cluster/drill")).status == 403
    await page_client.post("/logout")
    await page_client.sign_in("admin")
    page = await page_client.text("/cluster/drill")
    check_html(page)
    answer = await page_client.post("/cluster/drill")
    assert answer.status == 409
    assert "there is no other voter to transfer leadership to" in (await answer.text()).lower()


async def test_the_report_lists_the_scheduled_runs_of_its_minute(page_client):
    await page_client.sign_in()
    page = await page_client.text("/cluster/drill?since=2026-01-01T00:00:00Z&from=n9&term=3")
    check_html(page)
    assert "Leadership moved from n9 (term 3) to n1" in page
    assert "No runs were scheduled during the drill." in page
    await page_client.text("/cluster/drill?since=soon", status=422)


async def test_a_rejected_freeze_gets_the_reason(page_client):
    await page_client.sign_in()
    for fields, status in (
        ({"node": "n9", "seconds": "5"}, 404),
        ({"node": "n2", "seconds": "long"}, 422),
        ({"node": "n2", "seconds": "99"}, 422),
        ({"node": "n1", "seconds": "5"}, 409),
    ):
        answer = await page_client.post("/cluster/drill/freeze", fields)
        assert answer.status == status, fields
        check_html(await answer.text())
    page = await page_client.text(
        "/cluster/drill?since=2026-01-01T00:00:00Z&from=n9&term=3&frozen=n9&seconds=5"
    )
    assert "n9 was frozen for 5 s." in page
