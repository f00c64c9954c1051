import pytest

from croncord.config.loading import load_settings
from croncord.node.secret_stores import stores


@pytest.fixture
def configured(tmp_path, monkeypatch):
    """Return a function from settings to stores, whose timeout a busy machine does not reach."""
    monkeypatch.setattr(stores, "TIMEOUT_SECONDS", 60.0)
    own = {"name": "n1", "data_dir": str(tmp_path)}
    return lambda **flags: stores.ExternalStores(load_settings(own | flags, {}, None))
