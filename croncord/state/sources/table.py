# Replicated state: CONTRIBUTING.md says how to change it.
"""Git sources by name."""

from croncord.domain.source_model import Source
from croncord.state.state import FeatureTable

SOURCES = FeatureTable("sources", Source)
