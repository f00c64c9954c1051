"""The web UI of discovery."""

from croncord.features.discovery.pages_inventory import PATH, InventoryPage
from croncord.features.discovery.pages_jobs import (
    ChangePage,
    adoption_note,
    deletion_warning,
    resume_warning,
)
from croncord.features.discovery.pages_moves import MovePages
from croncord.web.pages.jobs.detail import DELETION_WARNING, JOB_NOTES, RESUME_WARNING

PAGES = (InventoryPage, MovePages, ChangePage)
SLOTS = {
    JOB_NOTES: adoption_note,
    DELETION_WARNING: deletion_warning,
    RESUME_WARNING: resume_warning,
}
LINKS = (
    ("Discover cron jobs", PATH, "admin", "find adopt release crontab systemd timers inventory"),
)
