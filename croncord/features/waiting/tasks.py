"""Background search of the run history for the results that runs wait for."""

from croncord.config.settings import Settings
from croncord.features.waiting.history import ResultSearch
from croncord.service import Services
from croncord.service.supervisor import Tasks


def tasks(services: Services, _settings: Settings) -> Tasks:
    yield "wait-history", ResultSearch(services.replica, services.clock, services.run_history).run
