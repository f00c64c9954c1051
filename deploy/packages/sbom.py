"""Creates the software bill of materials (SBOM) of a package, in CycloneDX format."""

import json
import subprocess
import sys
import tempfile
import venv
from pathlib import Path


def sbom_of(site: Path, pyproject: Path, version: str) -> str:
    """Return the SBOM of the Python distributions that are installed in `site`."""
    with tempfile.TemporaryDirectory() as empty:
        # cyclonedx-py runs an interpreter to find them, and the package's Python may not be installed.
        venv.create(empty)
        (next(Path(empty).glob("lib/*/site-packages")) / "package.pth").write_text(f"{site}\n")
        command = [sys.executable, "-m", "cyclonedx_py", "environment", "-E", empty]
        options = [f"--pyproject={pyproject}", "--spec-version=1.6", "--output-reproducible"]
        sbom = json.loads(subprocess.check_output([*command, *options]))  # noqa: S603
    sbom["metadata"]["component"]["version"] = version  # dynamic in pyproject.toml
    return json.dumps(sbom, indent=2) + "\n"
