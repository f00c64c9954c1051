"""The page at `/problems` and `/failures`: the whole list, or the details of one row."""

from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.filters import values_of
from croncord.service.lookup import find_job
from croncord.service.problems.grouping import ProblemRow
from croncord.service.problems.rows import ProblemRows, RowCount, Rows
from croncord.web import auth
from croncord.web.format import count
from croncord.web.pages.frame import Frame
from croncord.web.pages.paging import shown, sliced
from croncord.web.pages.problems.details import details_of
from croncord.web.pages.problems.rows import Filters, RowViews

_ROWS: Final = 15
_FAILURES: Final = 50


def heading(listed: RowCount, total: RowCount) -> str:
    """Name the header's `total` too if a filter leaves some of it out."""
    if listed.open < total.open:
        return f"{listed.open:,} of {count(total.open, 'problem')}"
    if listed.open:
        return count(listed.open, "problem")
    return "No new problems" if listed.acknowledged else "No problems"


async def header_count(
    services: Services, caller: Caller, rows: Rows, filters: Filters
) -> RowCount:
    """Count the page's own rows unless they are filtered, so that the two cannot differ."""
    if filters.tags or filters.job:
        return await services.get(ProblemRows).count(caller)
    return rows.counted


async def list_page(frame: Frame, request: web.Request) -> web.Response:
    caller = auth.caller(request)
    services = frame.services
    given = request.query
    caller.require("viewer")
    state = await services.state_client.read()
    filters = Filters(values_of(given.getall("tag", ())), given.get("job", ""))
    job = find_job(state, caller, filters.job) if filters.job else None
    rows = await services.get(ProblemRows).of(caller, filters.tags, job.id if job else "")
    views = RowViews(services, caller, filters)
    is_acknowledged = given.get("acknowledged") == "true"
    total = await header_count(services, caller, rows, filters)
    context: dict[str, Any] = {
        "filters": filters,
        "job_name": job.name if job else "",
        "problem_count": total,
    }
    if group := given.get("group", ""):
        row = await _group(frame, caller, group, filters, is_acknowledged=is_acknowledged)
        return await _details_page(frame, request, views, row, context)
    if row_id := given.get("row", ""):
        row = rows.find(row_id, acknowledged=is_acknowledged)
        return await _details_page(frame, request, views, row, context)
    page = sliced(rows.acknowledged if is_acknowledged else rows.open, given, _ROWS)
    title = heading(rows.counted, total)
    if is_acknowledged:
        title = count(len(rows.acknowledged), "acknowledged problem")
    context |= {
        "heading": title,
        "is_acknowledged": is_acknowledged,
        "problem_list": await views.listing(page["items"], None if is_acknowledged else rows),
        "pages": shown(request.path, given, page, _ROWS),
    }
    return await frame.page(request, "open_problems.html", context)


async def _group(
    frame: Frame, caller: Caller, group: str, filters: Filters, *, is_acknowledged: bool
) -> ProblemRow | None:
    """Return all failures with this cause, including those that the list has under a node."""
    found = await frame.services.failures.current(caller, filters.tags, job=filters.job)
    members = [it for it in found if it.cause_id == group]
    wanted = [it for it in members if it.matches(group, acknowledged=is_acknowledged)]
    return ProblemRow(group, failures=wanted or members) if members else None


async def _details_page(
    frame: Frame,
    request: web.Request,
    views: RowViews,
    row: ProblemRow | None,
    context: Mapping[str, Any],
) -> web.Response:
    if row is None:
        return await frame.page(request, "problem_details.html", {**context, "row": None})
    given = request.query
    page = sliced(row.failures, given, _FAILURES)
    found = {
        "row": await views.view(row, "group" if given.get("group") else "row"),
        "details": await details_of(
            frame.services, auth.caller(request), views, row, page["items"]
        ),
        "pages": shown(request.path, given, page, _FAILURES),
    }
    return await frame.page(request, "problem_details.html", {**context, **found})
