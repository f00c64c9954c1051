"""Reload of the TLS certificate and the log level without a restart.

SIGHUP reloads both, and a change of its files reloads the certificate. An automatic certificate is
renewed when it is due. A certificate that is about to expire causes one warning a day.
"""

import asyncio
import logging
import signal
from collections.abc import Callable, Iterable
from datetime import timedelta
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.config.settings import Settings
from croncord.daemon.daemon_log import configure_log
from croncord.daemon.sd_notify import ServiceManager
from croncord.domain.expiry import AUTOMATIC, CA, CERTIFICATE, Expiry
from croncord.errors import ConfigError, CronCordError
from croncord.metrics import Family, gauge
from croncord.storage.private_file import write_private
from croncord.tls.file_watch import FileWatch, log_failed_reload
from croncord.tls.node_certificate import NodeTls
from croncord.tls.node_files import Identity, TlsFiles

if TYPE_CHECKING:
    from croncord.daemon.auto_tls import AutoTls

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 3600.0


def node_tls(settings: Settings, clock: Clock, *, received_ca_file: Path) -> NodeTls | None:
    """Load the configured certificate; None if there is none or its CA is not known yet.

    `received_ca_file` is the file in which a node stores the CA that it received on joining. Raises
    ConfigError.
    """
    if settings.tls_cert is None or settings.tls_key is None:
        return None
    authority = settings.tls_ca or (received_ca_file if received_ca_file.exists() else None)
    if authority is None:
        from croncord.tls.certificate import check_pair  # noqa: PLC0415  # only with TLS

        check_pair(settings.tls_cert, settings.tls_key, _identity(settings), clock.now())
        return None
    files = TlsFiles(cert=settings.tls_cert, key=settings.tls_key, ca=authority)
    return load_tls(settings, files, clock)


def load_tls(settings: Settings, files: TlsFiles, clock: Clock) -> NodeTls:
    """Load this node's certificate from these files. Raises ConfigError."""
    return NodeTls(files, _identity(settings), clock.now(), required=settings.tls_mode == "require")


def watch_certificate(settings: Settings, *, received_ca_file: Path) -> FileWatch:
    """Return a watch of the TLS files that a member does not write itself."""
    ca = settings.tls_ca or (None if settings.tls_auto else received_ca_file)
    return FileWatch((settings.tls_cert, settings.tls_key, ca, settings.tls_ca_key))


def _identity(settings: Settings) -> Identity:
    is_worker = settings.role == "worker"
    host = "" if is_worker else urlsplit(settings.http_url).hostname or ""
    return Identity(name=settings.name, host=host)


def write_cli_ca(data_dir: Path, tls: NodeTls | None) -> None:
    """Write ca.pem for the CLI on this host, or delete it if TLS is not required."""
    path = data_dir / "ca.pem"
    if tls is None or not tls.required:
        path.unlink(missing_ok=True)
        return
    write_private(path, tls.authority.encode("ascii"))


class Renewal:
    """Handles SIGHUP and certificate expiry."""

    def __init__(
        self,
        *,
        data_dir: Path,
        reread: Callable[[], Settings] | None,
        clock: Clock,
        manager: ServiceManager | None = None,
        on_log_level: Callable[[str], None] = lambda _level: None,
    ) -> None:
        """Set up the reload callbacks.

        `reread` reloads all settings from their original sources. `manager` is notified when a
        reload starts and ends, and `on_log_level` receives the level that was applied.
        """
        self._on_log_level = on_log_level
        self._manager = manager or ServiceManager()
        self._data_dir = data_dir
        self._tls: NodeTls | None = None
        self._auto: AutoTls | None = None
        self._reread = reread
        self._clock = clock

    def track_certificate(self, tls: NodeTls | None, auto: "AutoTls | None" = None) -> None:
        """Reload this certificate from now on, and renew it if it is automatic."""
        self._tls = tls
        self._auto = auto
        write_cli_ca(self._data_dir, tls)

    def listen(self) -> None:
        """Install the SIGHUP handler."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, self.renew)

    def renew(self) -> None:
        """Reload the settings and the certificate. Errors are logged and keep the old values."""
        self._manager.reloading(self._clock.monotonic())
        self._read_settings()
        self._reload_or_log()
        self._manager.reloaded()

    def _read_settings(self) -> None:
        if self._reread is not None:
            try:
                settings = self._reread()
                configure_log(settings.log_level, settings.log_format)
                log.info("the log level is %s", settings.log_level)
                self._on_log_level(settings.log_level)
            except CronCordError as error:
                log.error("could not reload the configuration: %s", _error_text(error))  # noqa: TRY400

    def _issue_certificate(self) -> bool:
        """Renew an automatic certificate that is due, and return whether it was renewed."""
        try:
            return self._auto is not None and self._auto.renew(self._clock.now())
        except (OSError, ValueError) as error:  # ValueError: the CA has expired
            log.error("could not renew the TLS certificate; retrying in an hour: %s", error)  # noqa: TRY400
            return False

    def reload_certificate(self) -> None:
        """Use the current files for new connections. Raises ConfigError and keeps the old ones."""
        if self._tls is None:
            return
        now = self._clock.now()
        try:
            if self._auto is not None:
                self._auto.reload_ca(now)
                self._auto.renew(now)
            self._tls.reload(now)
            write_cli_ca(self._data_dir, self._tls)
        except (OSError, ValueError) as error:  # ValueError: the CA has expired
            raise ConfigError(str(error)) from None
        log.info(
            "reloaded the TLS certificate for new connections; it expires at %s",
            self._tls.expires_at,
        )

    def _reload_or_log(self) -> None:
        try:
            self.reload_certificate()
        except ConfigError as error:
            log_failed_reload(error)

    def expiries(self) -> tuple[Expiry, ...]:
        if self._tls is None:
            return ()
        return tuple(
            replace(it, what=AUTOMATIC) if self._auto and it.what == CERTIFICATE else it
            for it in self._tls.expiries
        )

    def metric_families(self) -> Iterable[Family]:
        """Return the certificate expiry metric; empty without a certificate."""
        if self._tls is None:
            return ()
        left = self._tls.seconds_left(self._clock.now())
        about = "Seconds until this node's TLS certificate expires"
        return [gauge("croncord_certificate_expires_seconds", about, left)]

    async def watch_expiry(self) -> None:
        """Renew an automatic certificate when due, and warn daily near expiry; cancel to stop."""
        for hour in count():
            if self._issue_certificate():
                self._reload_or_log()
            if hour % 24 == 0:
                self._warn_about_expiry()
            await self._clock.sleep(CHECK_SECONDS)

    def _warn_about_expiry(self) -> None:
        now = self._clock.now()
        for it in self.expiries():
            if it.is_due(now):
                days = (it.ends_at - now) / timedelta(days=1)
                if it.what == CA:
                    section = "/docs/secure/tls#replacing-the-ca"
                else:
                    section = "/docs/secure/tls#renewing-certificates"
                log.warning(
                    "this node's %s certificate %s; see %s in the manual",
                    "CA" if it.what == CA else "TLS",
                    "has expired" if days < 0 else f"expires in {days:.0f} days",
                    section,
                )


def _error_text(error: CronCordError) -> str:
    return f"{error.message}. {error.hint}" if error.hint else error.message
