"""Background refresh of calendar feeds."""

from croncord.config.settings import Settings
from croncord.features.calendars.feeds import CalendarFeeds
from croncord.service import Services
from croncord.service.supervisor import Tasks


def tasks(services: Services, _settings: Settings) -> Tasks:
    yield "calendar-feeds", services.get(CalendarFeeds).run
