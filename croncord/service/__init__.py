"""Service layer: checks permissions, validates input and proposes commands."""

from croncord.service.auth.rbac import Caller
from croncord.service.services import Services

__all__ = ["Caller", "Services"]
