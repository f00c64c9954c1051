"""A member's TLS certificate: from the configured files, or issued by the cluster's own CA."""

import logging
from datetime import datetime
from typing import TYPE_CHECKING, Final

from croncord.clock.cluster import ClusterClock
from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.renewal import Renewal, load_tls, node_tls, watch_certificate
from croncord.domain.feature_level import Rule
from croncord.errors import ConfigError
from croncord.node.vault import SecretVault
from croncord.protocol.vitals import NodeProblem
from croncord.state.state import ClusterState
from croncord.tls.file_watch import FileWatch
from croncord.tls.node_certificate import NodeTls

if TYPE_CHECKING:
    from croncord.daemon.auto_tls import AutoTls

log = logging.getLogger(__name__)

_PLAIN_HTTP: Final = NodeProblem(
    name="the HTTP traffic",
    summary="is not encrypted",
    detail="Passwords, tokens and scripts can be read on the network. Enable TLS; see "
    "/docs/secure/tls#enabling-tls-on-a-running-cluster in the manual. To keep plain HTTP, for "
    "example behind a TLS proxy, restart each member with the setting no_tls.",
)


class MemberTls:
    def __init__(self, settings: Settings, node_dir: DataDir, clock: ClusterClock) -> None:
        """Check the configured certificate before the node joins. Raises ConfigError."""
        self._settings = settings
        self._node_dir = node_dir
        self._clock = clock
        self._auto: AutoTls | None = None
        self.certificate = self._find_certificate()
        """None without TLS. It is final after `load`."""

    def load(self, vault: SecretVault, renewal: Renewal) -> FileWatch:
        """Load the certificate, now that the cluster has provided its CA. Raises ConfigError.

        Returns a watch of its files, created before they are read so that it misses no change.
        """
        settings = self._settings
        watch = watch_certificate(settings, received_ca_file=self._node_dir.authority_file)
        if settings.tls_auto:
            from croncord.daemon.auto_tls import AutoTls  # noqa: PLC0415  # only with TLS

            self._auto = AutoTls(settings, self._node_dir, vault, self._clock.now())
            self.certificate = load_tls(settings, self._auto.files, self._clock)
        else:
            self.certificate = self._find_certificate()
        if self.certificate is None and settings.tls_cert is not None:
            raise ConfigError(
                "tls_ca is not set, and the cluster did not provide a CA certificate",
                hint="Specify the CA certificate with --tls-ca.",
            )
        if settings.needs_tls_choice:
            log.warning("%s %s. %s", _PLAIN_HTTP.name, _PLAIN_HTTP.summary, _PLAIN_HTTP.detail)
        renewal.track_certificate(self.certificate, self._auto)
        return watch

    def _find_certificate(self) -> NodeTls | None:
        ca_file = self._node_dir.authority_file
        return node_tls(self._settings, self._clock, received_ca_file=ca_file)

    @property
    def is_required(self) -> bool:
        return self.certificate is not None and self.certificate.required

    def authority(self) -> str:
        """Return the CA that signs node certificates; empty unless they are required."""
        tls = self.certificate
        return tls.authority if tls is not None and tls.required else ""

    def ca_with_key(self) -> str:
        """Return the cluster's own CA; empty without automatic TLS."""
        return self._auto.ca_pem if self._auto else ""

    def problems(self, state: ClusterState) -> dict[str, NodeProblem]:
        """Return its part of `Vitals.problems`. A member of level 7 fails on an unknown kind."""
        is_open = self._settings.needs_tls_choice and state.has(Rule.PLAIN_HTTP_PROBLEM)
        return {"plain_http": _PLAIN_HTTP} if is_open else {}

    @property
    def fingerprint(self) -> str | None:
        return self.certificate.fingerprint if self.certificate else None

    def expires_at(self) -> datetime | None:
        return self.certificate.expires_at if self.certificate else None
