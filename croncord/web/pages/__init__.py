"""The pages of the web UI, one module per page."""

from aiohttp import web

from croncord.features.audit.pages import AuditPage
from croncord.features.calendars.pages import CalendarPages
from croncord.features.drills.pages import DrillPage
from croncord.features.imports.pages import ImportPage
from croncord.features.notifications.pages import NotificationPages
from croncord.features.saved_views.pages import SavedViewPages
from croncord.features.search.pages import LogSearch
from croncord.features.sso.pages import SsoPages
from croncord.features.webhooks.pages import JobAddressesPage
from croncord.features.workflows.pages import FlowPage
from croncord.protocol.ports import RunLogs
from croncord.service import Services
from croncord.web.pages.auth.login import LoginPages
from croncord.web.pages.auth.settings import SettingsPages
from croncord.web.pages.cluster import ClusterPage
from croncord.web.pages.find import FindPage
from croncord.web.pages.frame import FRAME, Frame, setup_templates
from croncord.web.pages.jobs.bulk import BulkPages
from croncord.web.pages.jobs.day import DayPage
from croncord.web.pages.jobs.detail import JobPage
from croncord.web.pages.jobs.edit import JobEditor
from croncord.web.pages.jobs.listing import JobList
from croncord.web.pages.jobs.versions import VersionPage
from croncord.web.pages.jobs.why import WhyPage
from croncord.web.pages.live import ChangeStream, SharedPages
from croncord.web.pages.nodes import NodePages
from croncord.web.pages.overview import Overview
from croncord.web.pages.preferences import CommonRoutes
from croncord.web.pages.problem import render_error
from croncord.web.pages.repeated_parameters import check_repeated_parameters
from croncord.web.pages.runs.detail import RunPage
from croncord.web.pages.runs.listing import RunList
from croncord.web.pages.runs.log_stream import OutputStream
from croncord.web.pages.runs.start_form import RunWithPage
from croncord.web.routes import with_any_names

__all__ = ["page_routes", "render_error", "setup_pages", "setup_templates"]


def page_routes(frame: Frame) -> list[web.RouteDef]:
    """Return the routes of all pages. Fixed paths must precede paths with variables."""
    pages = (
        CommonRoutes,
        ChangeStream,
        LoginPages,
        SsoPages,
        Overview,
        DayPage,
        FindPage,
        JobList,
        BulkPages,
        ImportPage,
        JobEditor,
        JobPage,
        JobAddressesPage,
        RunWithPage,
        VersionPage,
        WhyPage,
        RunList,
        RunPage,
        FlowPage,
        OutputStream,
        LogSearch,
        NodePages,
        ClusterPage,
        DrillPage,
        CalendarPages,
        AuditPage,
        SavedViewPages,
        NotificationPages,
        SettingsPages,
    )
    return [route for page in pages for route in page(frame).routes()]


def setup_pages(app: web.Application, services: Services, logs: RunLogs) -> None:
    """Register the pages, templates and static assets with the application."""
    frame = Frame(services, logs)
    app[FRAME] = frame
    setup_templates(app)
    app.middlewares.extend([check_repeated_parameters, SharedPages(frame).middleware])
    app.add_routes(with_any_names(page_routes(frame)))
