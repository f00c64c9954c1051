"""The pages of the web UI, one module per page."""

from collections.abc import Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

from aiohttp import web

from croncord.service import Services
from croncord.web.pages.add_node import AddNodePage
from croncord.web.pages.auth.login import LoginPages
from croncord.web.pages.cluster import ClusterPage
from croncord.web.pages.failures import FailurePages
from croncord.web.pages.find import FindPage
from croncord.web.pages.frame import FRAME, Frame, setup_templates
from croncord.web.pages.job_list.page import JobList
from croncord.web.pages.jobs.bulk import BulkPages
from croncord.web.pages.jobs.bulk_edit import BulkEditPages
from croncord.web.pages.jobs.day import DayPage
from croncord.web.pages.jobs.detail import JobPage
from croncord.web.pages.jobs.edit import JobEditor
from croncord.web.pages.jobs.export import ExportPages
from croncord.web.pages.jobs.quiet import QuietPages
from croncord.web.pages.jobs.versions import VersionPage
from croncord.web.pages.jobs.why import WhyPage
from croncord.web.pages.live import ChangeStream
from croncord.web.pages.manual import ManualPages
from croncord.web.pages.nodes import NodePages
from croncord.web.pages.open_problems import OpenProblemPages
from croncord.web.pages.overview import Overview
from croncord.web.pages.parts import send_changed_parts
from croncord.web.pages.preferences import CommonRoutes
from croncord.web.pages.problem import render_error
from croncord.web.pages.repeated_parameters import check_repeated_parameters
from croncord.web.pages.runs.detail import RunPage
from croncord.web.pages.runs.listing import RunList
from croncord.web.pages.runs.log_stream import OutputStream
from croncord.web.pages.runs.start_form import StartFormPage
from croncord.web.pages.settings.general import SettingsPages
from croncord.web.pages.settings.tokens import TokenPages
from croncord.web.pages.settings.users import UserPages
from croncord.web.pages.shared import SharedPages
from croncord.web.pages.tag_bar import TagList
from croncord.web.routes import with_any_names

__all__ = ["render_error", "setup_pages"]

_CORE_PAGES: tuple[Any, ...] = (
    CommonRoutes,
    ChangeStream,
    LoginPages,
    Overview,
    FailurePages,
    OpenProblemPages,
    DayPage,
    FindPage,
    ManualPages,
    JobList,
    TagList,
    BulkPages,
    QuietPages,
    BulkEditPages,
    ExportPages,
    JobEditor,
    JobPage,
    StartFormPage,
    VersionPage,
    WhyPage,
    RunList,
    RunPage,
    OutputStream,
    NodePages,
    ClusterPage,
    AddNodePage,
    SettingsPages,
    UserPages,
    TokenPages,
)


def setup_pages(app: web.Application, services: Services, features: Sequence[ModuleType]) -> None:
    """Register the pages, templates and static assets of the core and of the features' `pages`."""
    frame = Frame(services, features)
    app[FRAME] = frame
    folders = (Path(str(module.__file__)).with_name("templates") for module in features)
    setup_templates(app, folders)
    app.middlewares.append(send_changed_parts)
    app.middlewares.extend([check_repeated_parameters, SharedPages(frame).middleware])
    pages = (*_CORE_PAGES, *(page for module in features for page in getattr(module, "PAGES", ())))
    app.add_routes(with_any_names(route for page in pages for route in page(frame).routes()))
