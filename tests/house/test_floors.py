"""The house: imports go down, one file knows each library, and no file grows beyond a screenful."""

import ast
from collections import Counter
from functools import cache
from pathlib import Path
from statistics import median

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "croncord"
MODULES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path
    for path in sorted(PACKAGE.rglob("*.py"))
}

GROUND, AGREEMENT, MACHINES, LEADER, SERVICES, DOORS, ROOF = range(7)
FLOORS = {
    "croncord": GROUND,
    "croncord.state": AGREEMENT,
    "croncord.raft": MACHINES,
    "croncord.node": MACHINES,
    "croncord.logs": MACHINES,
    "croncord.features.notifications": MACHINES,
    "croncord.features.sso": MACHINES,
    "croncord.scheduler": LEADER,
    "croncord.service": SERVICES,
    "croncord.tls.authority": SERVICES,
    "croncord.tls.directory": SERVICES,
    "croncord.web": DOORS,
    "croncord.cli": DOORS,
    "croncord.daemon": ROOF,
    "croncord.__main__": ROOF,
}

LIBRARIES = {
    "pysyncobj": ("croncord.raft",),
    "lmdb": ("croncord.storage.lmdb_env",),
    "psutil": ("croncord.node",),
    "croniter": ("croncord.schedule",),
    "dateutil": ("croncord.features.calendars.ical",),
    "aiosmtplib": ("croncord.features.notifications.channels.smtp",),
    "idna": ("croncord.features.notifications.channels.mail",),
    "icalendar": ("croncord.features.calendars.ical",),
    "yaml": ("croncord.jobfiles.yaml_reader",),
    "aiohttp.web": ("croncord.web",),
    "aiohttp_jinja2": ("croncord.web",),
    "jwt": ("croncord.features.sso.id_token",),
    "cryptography": ("croncord.raft", "croncord.node.vault", "croncord.tls"),
}


def floor(module: str) -> int:
    while module not in FLOORS:
        module = module.rpartition(".")[0]
    return FLOORS[module]


def package(module: str) -> str:
    """Return the room on its floor that a module belongs to."""
    parts = module.split(".")
    return ".".join(parts[:2])


@cache
def imports(module: str) -> list[tuple[str, int]]:
    """Every module of ours or of a library that a module imports, with the line."""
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


def test_imports_go_down_or_stay_in_the_room():
    wrong = [
        f"{module}:{line} imports {target}"
        for module in MODULES
        for target, line in imports(module)
        if target in MODULES
        and package(target) != package(module)
        and (
            floor(target) > floor(module)
            or (floor(target) == floor(module) and floor(module) in (MACHINES, DOORS))
        )
    ]
    assert not wrong, "\n".join(wrong)


def test_doors_and_desk_reach_machines_only_through_ports():
    wrong = [
        f"{module}:{line} imports {target}"
        for module in MODULES
        if floor(module) in (SERVICES, DOORS)
        for target, line in imports(module)
        if target in MODULES and floor(target) in (MACHINES, LEADER)
    ]
    assert not wrong, "\n".join(wrong)


def test_a_library_is_known_in_one_room_only():
    wrong = [
        f"{module}:{line} imports {target}"
        for module in MODULES
        for target, line in imports(module)
        for library, homes in LIBRARIES.items()
        if (target == library or target.startswith(f"{library}."))
        and not any(module == home or module.startswith(f"{home}.") for home in homes)
    ]
    assert not wrong, "\n".join(wrong)


PURE = [name for name in MODULES if floor(name) in (GROUND, AGREEMENT)]
IMPURE = {"os", "time", "random", "secrets", "uuid", "socket", "subprocess", "asyncio", "threading"}
ALLOWED = {
    "croncord.clock": {"time", "asyncio"},
    "croncord.clock.pacing": {"asyncio"},  # yields to the event loop
    "croncord.net.addresses": {"socket"},
    "croncord.config.settings": {"os", "socket"},
    "croncord.storage.lmdb_env": {
        "os",
        "threading",
    },  # opens files, for consensus and outputs alike
    "croncord.storage.disk_reserve": {"os"},  # how much room a disk has
    "croncord.text.regex_process": {"asyncio"},  # starts the worker, for services and nodes alike
    "croncord.text.regex_worker": {"os"},
    "croncord.net.http_client": {"os"},  # the words for error numbers of the system
    "croncord.text.os_errors": {"os"},  # the words for its error numbers
    "croncord.storage.file_modes": {"os"},  # the user and groups of this process
}


def test_ground_and_agreement_read_no_clock_no_randomness_and_no_machine():
    wrong = [
        f"{module}:{line} imports {target}"
        for module in PURE
        for target, line in imports(module)
        if target.split(".")[0] in IMPURE - ALLOWED.get(module, set())
    ]
    assert not wrong, "\n".join(wrong)


def test_nothing_imports_in_a_circle():
    graph = {name: {t for t, _ in imports(name) if t in MODULES} for name in MODULES}
    done: set[str] = set()

    def visit(name: str, path: tuple[str, ...]) -> None:
        assert name not in path, " -> ".join((*path[path.index(name) :], name))
        if name not in done:
            for target in sorted(graph[name] - {name}):
                visit(target, (*path, name))
            done.add(name)

    for name in graph:
        visit(name, ())


def lines(path: Path) -> int:
    return len(path.read_text().splitlines())


def test_no_file_has_more_than_600_lines():
    sources = [
        *MODULES.values(),
        *(ROOT / "tests").rglob("*.py"),
        *(ROOT / "benchmarks").rglob("*.py"),
    ]
    assert {str(path.relative_to(ROOT)): lines(path) for path in sources if lines(path) > 600} == {}


def test_half_of_the_modules_have_at_most_170_lines():
    assert median(lines(path) for path in MODULES.values()) <= 170


def test_no_module_has_a_name_that_says_nothing():
    vague = {"utils", "util", "helpers", "helper", "common", "manager", "base", "misc"}
    wrong = [module for module in MODULES if vague & set(module.split("."))]
    assert not wrong, "\n".join(wrong)


def test_every_public_module_says_what_it_is_for():
    silent = [
        name for name, path in MODULES.items() if not ast.get_docstring(ast.parse(path.read_text()))
    ]
    assert silent == []


def test_each_test_file_has_a_name_of_its_own():
    """Without packages pytest collects no two of one name, and says so only in a run of all of them."""
    names = Counter(path.name for path in ROOT.glob("tests/**/test_*.py"))
    assert not [name for name, count in names.items() if count > 1]
