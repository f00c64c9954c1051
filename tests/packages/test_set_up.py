"""The group that each installation and upgrade gives the configuration."""

import subprocess

import pytest

from tests import ROOT

PROGRAMS = {
    "getent": "",
    "install": "",
    "id": "case $3 in root) echo 0;; croncord) echo 900;; batch) echo 901;; *) exit 1;; esac",
    "chgrp": "echo $1",
}


@pytest.mark.parametrize(
    ("users", "group"),
    [([], "900"), (["batch"], "901"), (["batch", "root"], ""), (["not-created-yet"], "")],
)
def test_the_service_user_can_read_the_configuration(tmp_path, users, group):
    for name, body in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o700)
    (tmp_path / "croncord.service.d").mkdir()
    for number, user in enumerate(users):
        drop_in = tmp_path / f"croncord.service.d/{number}.conf"
        drop_in.write_text(f"[Service]\nUser={user}\n# User=other\n")
    script = (ROOT / "deploy/packages/set-up").read_text()
    script = script.replace("/etc/systemd/system", str(tmp_path))
    script = script.replace("/usr/lib/croncord/bin/python", ":")
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    output = subprocess.check_output(["/bin/sh", "-c", script], env=environment, text=True)
    assert output.strip() == group
