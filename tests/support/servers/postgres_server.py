"""A real PostgreSQL on loopback, for which a Vault issues dynamic credentials."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Self

from tests.support.nodes.fleet import HANG_SECONDS, free_ports, wait_for
from tests.support.prerequisites import require
from tests.support.servers.vault_server import VaultServer

_ADMIN, _PASSWORD = "admin", "password-for-tests"
_CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""


class PostgresServer:
    """Vault's engine at `database/` manages its roles. Use as a context manager."""

    def __init__(self, vault: VaultServer) -> None:
        self._vault = vault
        self._programs = Path(require("postgres")).resolve().parent
        self._port = free_ports(1)[0]
        self.psql = f"{self._programs}/psql -XAtw -h 127.0.0.1 -p {self._port} -d postgres"
        """Logs in with PGUSER and PGPASSWORD."""

    def __enter__(self) -> Self:
        # PostgreSQL refuses to run as root, and another user cannot enter pytest's directories.
        self._directory = Path(tempfile.mkdtemp(prefix="croncord-postgres-"))
        user = "nobody" if os.geteuid() == 0 else None
        if user:
            shutil.chown(self._directory, user)
        (self._directory / "password").write_text(_PASSWORD)
        options = {"cwd": self._directory, "user": user, "stdout": subprocess.DEVNULL}
        options["env"] = {"UNSHIFTED_CLOCK": "1"}  # Vault sets expiry times by the real clock
        create = ["-D", "data", "-U", _ADMIN, "--pwfile=password", "-A", "scram-sha-256", "-N"]
        subprocess.run([self._programs / "initdb", *create], check=True, **options)
        serve = ["-D", "data", "-F", "-k", "", "-h", "127.0.0.1", "-p", str(self._port)]
        self._process = subprocess.Popen(
            [self._programs / "postgres", *serve], stderr=subprocess.DEVNULL, **options
        )
        try:
            wait_for(lambda: self.can_log_in(_ADMIN, _PASSWORD), what="PostgreSQL")
            self._connect_vault()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_error) -> None:
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait(HANG_SECONDS)
        shutil.rmtree(self._directory)

    def _connect_vault(self) -> None:
        self._vault.call("POST", "sys/mounts/database", {"type": "database"})
        login = "{{username}}:{{password}}"
        config = {
            "plugin_name": "postgresql-database-plugin",
            "connection_url": f"postgresql://{login}@127.0.0.1:{self._port}/postgres",
            "allowed_roles": "*",
            "username": _ADMIN,
            "password": _PASSWORD,
        }
        self._vault.call("POST", "database/config/shop", config)

    def _query(self, user: str, password: str, sql: str) -> subprocess.CompletedProcess:
        return subprocess.run(
            [*self.psql.split(), "-c", sql],
            env={"PGUSER": user, "PGPASSWORD": password},
            capture_output=True,
            text=True,
            check=False,
        )

    def execute(self, sql: str) -> str:
        done = self._query(_ADMIN, _PASSWORD, sql)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def can_log_in(self, user: str, password: str) -> bool:
        return self._query(user, password, "SELECT 1").returncode == 0

    def new_role(self, name: str, **options) -> str:
        """Create a role in Vault, and return the reference to its credentials without a key."""
        fields = {"db_name": "shop", "creation_statements": [_CREATE], "default_ttl": "24h"}
        self._vault.call("POST", f"database/roles/{name}", fields | options)
        return f"vault:database/creds/{name}"

    def users(self) -> set[str]:
        """Return the database roles that Vault has created and not dropped."""
        return set(self.execute("SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'").split())
