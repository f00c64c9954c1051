"""Use cases, one class per noun: who may, is it valid, which command."""

from croncord.service.auth.rbac import Caller
from croncord.service.services import Services

__all__ = ["Caller", "Services"]
