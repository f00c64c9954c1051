"""The SBOM lists exactly what the Debian package contains. Needs dpkg-deb and a package index."""

import importlib.metadata
import json
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.system.source_copies import run

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def home(package, tmp_path_factory):
    tree = tmp_path_factory.mktemp("package")
    run("dpkg-deb", "--extract", package, tree)
    return tree / "usr/lib/croncord"


@pytest.fixture(scope="module")
def sbom(home):
    return json.loads((home / "sbom.cdx.json").read_text())


@pytest.fixture(scope="module")
def site(home):
    return next(home.glob("lib/*/site-packages"))


@pytest.fixture(scope="module")
def packaged(site):
    found = importlib.metadata.distributions(path=[str(site)])
    return {canonicalize_name(each.name): each for each in found}


def test_sbom_beside_the_package_equals_the_one_inside(package, sbom):
    assert json.loads(Path(f"{package}.cdx.json").read_text()) == sbom
    assert (sbom["bomFormat"], sbom["specVersion"]) == ("CycloneDX", "1.6")


def test_sbom_lists_exactly_the_packaged_distributions_and_versions(sbom, packaged):
    components = [sbom["metadata"]["component"], *sbom["components"]]
    listed = [(canonicalize_name(each["name"]), each["version"]) for each in components]
    assert listed[0][0] == "croncord"
    assert sorted(listed) == sorted((name, each.version) for name, each in packaged.items())


def test_every_packaged_module_belongs_to_a_distribution(site, packaged):
    owned = {site / path for each in packaged.values() for path in each.files}
    assert [path for path in site.rglob("*") if path.is_file() and path not in owned] == []


def test_every_dependency_has_a_package_url_and_a_license(sbom):
    for component in sbom["components"]:
        assert component["purl"].startswith("pkg:pypi/"), component
        assert component["licenses"], component


def test_sbom_has_the_direct_dependencies(sbom, packaged):
    names = {each["bom-ref"]: canonicalize_name(each["name"]) for each in sbom["components"]}
    root = sbom["metadata"]["component"]["bom-ref"]
    (edges,) = (each["dependsOn"] for each in sbom["dependencies"] if each["ref"] == root)
    required = [Requirement(text) for text in packaged["croncord"].requires]
    unconditional = {canonicalize_name(each.name) for each in required if each.marker is None}
    assert unconditional <= {names[ref] for ref in edges}
