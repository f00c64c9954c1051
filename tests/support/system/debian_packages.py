"""The next release of a Debian package, for upgrades: the same program under a higher version."""

from tests.support.system.source_copies import run


def next_release(package, place):
    """Pack a package again into a directory; returns its path."""
    name, version, rest = package.name.split("_")
    tree = place / "tree"
    run("dpkg-deb", "-R", package, tree)
    control = tree / "DEBIAN/control"
    raised = version.replace("+deb", ".1+deb")
    control.write_text(control.read_text().replace(f"Version: {version}", f"Version: {raised}"))
    made = place / "packages" / f"{name}_{raised}_{rest}"
    made.parent.mkdir()
    run("dpkg-deb", "--root-owner-group", "-Znone", "-b", tree, made)
    return made
