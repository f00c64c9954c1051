"""Background re-encryption of worker keys."""

from croncord.config.settings import Settings
from croncord.features.secrets.key_rotation import WorkerKeyRotation
from croncord.service import Services
from croncord.service.supervisor import Tasks


def tasks(services: Services, _settings: Settings) -> Tasks:
    assert services.vault is not None, "every member has a vault"
    yield "worker-keys", WorkerKeyRotation(services.state_client, services.vault).run
