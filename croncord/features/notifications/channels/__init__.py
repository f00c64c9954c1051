"""Notification channels: email, chat, paging, Alertmanager, webhooks and commands."""
