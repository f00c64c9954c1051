"""Rules of the source tree: layers, import direction, the home of each library, and sizes."""

import ast
import re
from functools import cache
from graphlib import TopologicalSorter

from croncord.features import FEATURES
from tests import ROOT

PACKAGE = ROOT / "croncord"
MODULES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path
    for path in sorted(PACKAGE.rglob("*.py"))
}

BASE, STATE, INFRASTRUCTURE, SCHEDULER, SERVICES, INTERFACES, FEATURE, PROGRAM = range(8)
LAYERS = {
    "croncord": BASE,
    "croncord.state": STATE,
    "croncord.upgrades": STATE,
    "croncord.upgrades.former_user": PROGRAM,
    "croncord.upgrades.host": PROGRAM,
    "croncord.upgrades.node_files": PROGRAM,
    "croncord.upgrades.start": PROGRAM,
    "croncord.raft": INFRASTRUCTURE,
    "croncord.node": INFRASTRUCTURE,
    "croncord.logs": INFRASTRUCTURE,
    "croncord.scheduler": SCHEDULER,
    "croncord.service": SERVICES,
    "croncord.client": SERVICES,
    "croncord.tls.authority": SERVICES,
    "croncord.tls.directory": SERVICES,
    "croncord.web": INTERFACES,
    "croncord.cli": INTERFACES,
    "croncord.features": FEATURE,
    "croncord.daemon": PROGRAM,
    "croncord.__main__": PROGRAM,
}

LIBRARIES = {
    "pysyncobj": ("croncord.raft",),
    "lmdb": ("croncord.storage.lmdb_env",),
    "psutil": ("croncord.node",),
    "croniter": ("croncord.schedule",),
    "oncalendar": ("croncord.schedule.on_calendar",),
    "dateutil": ("croncord.features.calendars.ical", "croncord.schedule.rrule_days"),
    "icalendar": ("croncord.features.calendars.ical",),
    "aiosmtplib": ("croncord.features.notifications.channels.smtp",),
    "idna": ("croncord.features.notifications.channels.mail",),
    "yaml": ("croncord.jobfiles.yaml_reader",),
    "argcomplete": ("croncord.cli.completion",),
    "aiohttp.web": ("croncord.web", "croncord.features"),
    "aiohttp_jinja2": ("croncord.web",),
    "markdown_it": ("croncord.web.manual.markdown",),
    "h11": ("croncord.client.exchange",),
    "jwt": ("croncord.features.sso.id_token",),
    "cryptography": ("croncord.raft", "croncord.node.vault", "croncord.tls"),
}

IMPURE = {"os", "time", "random", "secrets", "uuid", "socket", "subprocess", "asyncio", "threading"}
SYSTEM_ACCESS = (
    "croncord.clock",
    "croncord.config",
    "croncord.net",
    "croncord.storage",
    "croncord.text.os_errors",
    "croncord.text.regex_process",
    "croncord.text.regex_worker",
    "croncord.upgrades",
)
"""The only modules below the infrastructure that may use the clock or the operating system."""


def layer(module: str) -> int:
    while module not in LAYERS:
        module = module.rpartition(".")[0]
    return LAYERS[module]


def package(module: str) -> str:
    return ".".join(module.split(".")[:2])


def is_in(module: str, *packages: str) -> bool:
    return any(module == name or module.startswith(f"{name}.") for name in packages)


@cache
def imports(module: str) -> list[tuple[str, int]]:
    """Return every module that a module imports, with the line."""
    found = []
    for entry in ast.walk(ast.parse(MODULES[module].read_text())):
        if isinstance(entry, ast.Import):
            found += [(alias.name, entry.lineno) for alias in entry.names]
        elif isinstance(entry, ast.ImportFrom) and entry.module:
            for alias in entry.names:
                full = f"{entry.module}.{alias.name}"
                found.append((full if full in MODULES else entry.module, entry.lineno))
                if entry.module == "aiohttp":
                    found.append((full, entry.lineno))
    return found


def forbid_imports(is_forbidden):
    found = {
        f"{module}:{line} imports {target}"
        for module in MODULES
        for target, line in imports(module)
        if is_forbidden(module, target)
    }
    assert not found, "\n".join(sorted(found))


def test_the_core_never_imports_a_feature():
    forbid_imports(
        lambda module, target: layer(module) < FEATURE and is_in(target, "croncord.features")
    )


def test_imports_point_to_a_lower_layer_or_stay_in_their_package():
    def is_forbidden(module, target):
        if target not in MODULES or package(target) == package(module):
            return False
        is_separate = layer(module) in (INFRASTRUCTURE, SERVICES, INTERFACES)
        return layer(target) > layer(module) or (
            layer(target) == layer(module) and is_separate and package(target) != "croncord.tls"
        )

    forbid_imports(is_forbidden)


def test_the_domain_is_below_the_protocol_and_tls_is_below_the_network():
    upward = {("croncord.domain", "croncord.protocol"), ("croncord.tls", "croncord.net")}
    forbid_imports(lambda module, target: (package(module), package(target)) in upward)


def test_services_interfaces_and_features_reach_the_infrastructure_only_through_ports():
    forbid_imports(
        lambda module, target: (
            layer(module) in (SERVICES, INTERFACES, FEATURE)
            and target in MODULES
            and layer(target) == INFRASTRUCTURE
        )
    )


def test_operations_are_declared_without_importing_the_server():
    for module in MODULES:
        if "operations" in module.split("."):
            found, todo = set(), {module}
            while todo:
                found.add(current := todo.pop())
                todo |= {target for target, _ in imports(current) if target in MODULES} - found
            server = [it for it in found if BASE < layer(it) < FEATURE]
            assert not server, f"{module} imports {sorted(server)}"


def test_each_library_is_imported_only_by_its_home():
    forbid_imports(
        lambda module, target: any(
            is_in(target, library) and not is_in(module, *homes)
            for library, homes in LIBRARIES.items()
        )
    )


def test_domain_and_state_use_no_clock_no_randomness_and_no_system_calls():
    forbid_imports(
        lambda module, target: (
            layer(module) <= STATE
            and not is_in(module, *SYSTEM_ACCESS)
            and target.split(".")[0] in IMPURE
        )
    )


def test_only_the_visibility_module_decides_what_a_caller_can_read():
    homes = {
        r"\b(may|require)_job\(\s*[\"']read\b": (),
        r"\bgranted_tags\b": ("service/auth/rbac.py", "service/auth/visibility.py"),
        r"\.covers\(": (
            "service/auth/rbac.py",
            "domain/auth/user_rights.py",
            "state/auth/accounts.py",
            "state/cluster/job_users.py",
            "cli/auth/permissions.py",
        ),
    }
    found = [
        f"{path.relative_to(ROOT)}: {match[0]}"
        for path in (*MODULES.values(), *PACKAGE.rglob("*.html"))
        for check, allowed in homes.items()
        if str(path.relative_to(PACKAGE)) not in allowed
        and (match := re.search(check, path.read_text()))
    ]
    assert not found, "use croncord.service.auth.visibility"


def test_there_are_no_import_cycles():
    graph = {name: {it for it, _ in imports(name) if it in MODULES} - {name} for name in MODULES}
    TopologicalSorter(graph).prepare()  # raises CycleError, which names the cycle


def test_every_feature_folder_is_registered():
    folders = {path.parent.name for path in PACKAGE.glob("features/*/__init__.py")}
    assert sorted(FEATURES) == sorted(folders)


def test_the_package_root_has_only_public_modules():
    found = {path.stem for path in PACKAGE.glob("*.py")}
    assert found == {"__init__", "__main__", "calendars", "errors", "messages", "metrics"}


def test_no_file_has_more_than_800_lines():
    paths = [*MODULES.values(), *ROOT.glob("tests/**/*.py"), *ROOT.glob("benchmarks/**/*.py")]
    lines = {str(path.relative_to(ROOT)): path.read_text().count("\n") for path in paths}
    assert {path: count for path, count in lines.items() if count > 800} == {}


def test_no_module_has_a_vague_name():
    vague = {"utils", "util", "helpers", "helper", "common", "manager", "base", "misc"}
    assert [module for module in MODULES if vague & set(module.split("."))] == []


def test_every_module_has_a_docstring():
    assert [
        name for name, path in MODULES.items() if not ast.get_docstring(ast.parse(path.read_text()))
    ] == []


def test_possessive_groups_end_in_a_failing_alternative():
    """Python before 3.11.5, as in Debian 12, otherwise consumes a repetition that matches in part.

    An atomic group around the repetition would also work, but needs memory for each repetition.
    """
    unguarded = re.compile(r"(?<!\|\(\?!\))\)[*+?]\+")
    found = [name for name, path in MODULES.items() if unguarded.search(path.read_text())]
    assert found == [], "write (?:X|(?!))*+ instead of (?:X)*+"
