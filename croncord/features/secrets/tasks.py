"""Background re-encryption of worker keys."""

from croncord.config.settings import Settings
from croncord.features.secrets.service import SecretService
from croncord.service import Services
from croncord.service.services import Tasks


def tasks(services: Services, _settings: Settings) -> Tasks:
    yield "worker-keys", services.get(SecretService).keep_worker_keys_current()
