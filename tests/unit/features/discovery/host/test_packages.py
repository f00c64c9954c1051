import hashlib
import os

import pytest

from croncord.features.discovery.host import packages
from croncord.features.discovery.host.machine import Machine
from tests.support.system.sample_host import APP, SampleHost

LINE = "17 * * * * root run-parts /etc/cron.hourly\n"
MD5 = hashlib.md5(LINE.encode(), usedforsecurity=False).hexdigest()


@pytest.fixture
def host(tmp_path):
    host = SampleHost(tmp_path)
    status = f"Package: a\n\nPackage: cron\nConffiles:\n /etc/crontab {MD5}\n /etc/b {MD5}\n"
    host.write("/var/lib/dpkg/status", status)
    host.write("/etc/crontab", LINE)
    return host


def test_only_an_unedited_file_belongs_to_its_package(host):
    host.write(APP, LINE)
    inventory = host.scan(drafts="all")
    assert [it.package for it in inventory.entries] == ["cron", ""]
    assert [it.id for it in inventory.drafts] == [inventory.entries[1].id]
    host.write("/etc/crontab", LINE + "@daily root backup\n")
    assert {it.package for it in host.scan().entries} == {""}


def test_adoption_is_no_edit(host):
    host.adopt("/etc/crontab")
    assert host.scan().entries[0].package == "cron"


def test_timer_is_found_under_the_old_name_of_its_directory(host):
    name = "/usr/lib/systemd/system/a.timer"
    host.write(name, LINE)
    host.write("/var/lib/dpkg/info/a:amd64.md5sums", f"{MD5}  lib/systemd/system/a.timer\n")
    assert packages.packages_of(host.machine, {name}) == {name: packages.Package("a")}


@pytest.mark.parametrize(("flags", "is_replaced"), [("cn", False), ("c", True), ("", True)])
def test_rpm_is_asked_if_dpkg_knows_none_of_the_files(
    host, tmp_path, monkeypatch, flags, is_replaced
):
    same, edited = (str(host.write(f"/{it}", it)) for it in ("same", "edited"))
    digest = hashlib.sha256(b"same").hexdigest()
    output = f"{same}\tcronie\t{digest}\t{flags}\n{edited}\tcronie\t{digest}\nfile /b is not owned"
    host.write("/bin/rpm", f"#!/bin/sh\necho '{output}'; exit 1\n").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin", prepend=os.pathsep)
    [(name, package)] = packages.packages_of(Machine("n1"), {same, edited}).items()
    assert (name, package.name, "replaces" in package.update) == (same, "cronie", is_replaced)


def difference(host, name):
    (draft,) = host.scan(drafts=(host.entries(name)[0].id,)).drafts
    return "".join(it.text for it in draft.differences if it.kind == "package")


def test_a_line_in_a_conffile_needs_a_confirmation_unless_the_file_is_already_edited(host):
    assert "holds the package back" in difference(host, "/etc/crontab")
    host.write("/etc/crontab", LINE + "# mine\n")
    assert difference(host, "/etc/crontab") == ""


@pytest.mark.parametrize(
    ("status", "flag"), [("install ok installed", " obsolete"), ("deinstall ok config-files", "")]
)
def test_a_conffile_that_gets_no_updates_needs_no_confirmation(host, status, flag):
    stanza = f"Package: cron\nStatus: {status}\nConffiles:\n /etc/crontab {MD5}{flag}\n"
    host.write("/var/lib/dpkg/status", stanza)
    assert difference(host, "/etc/crontab") == ""


def test_a_line_in_a_file_of_ucf_needs_a_confirmation(host):
    host.write(APP, LINE)
    assert difference(host, APP) == ""
    host.write("/var/lib/ucf/hashfile", f"{MD5}  {APP}\n")
    host.write("/var/lib/ucf/registry", f"shop \t {APP}\n")
    assert "of the package shop" in difference(host, APP)
