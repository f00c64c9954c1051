"""The web UI of discovery."""

from croncord.features.discovery.pages_inventory import PATH, InventoryPage
from croncord.features.discovery.pages_moves import MovePages

PAGES = (InventoryPage, MovePages)
LINKS = (
    ("Discover cron jobs", PATH, "admin", "find adopt release crontab systemd timers inventory"),
)
