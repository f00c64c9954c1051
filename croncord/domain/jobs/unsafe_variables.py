"""Environment variables that make shells, interpreters, loaders or tools run other code."""

from collections.abc import Iterable
from typing import Final

from croncord.domain.model import JobSpec, Parameter

_NAMES: Final = frozenset(
    name
    for group in (
        # Shells. ENV is absent: only interactive shells read it, and many jobs name a stage with it.
        "BASHOPTS CDPATH EXECIGNORE FPATH GLOBIGNORE HOME IFS PATH PROMPT_COMMAND PS4 SHELL",
        "SHELLOPTS ZDOTDIR",
        # The C library and OpenSSL
        "GCONV_PATH GLIBC_TUNABLES HOSTALIASES LOCPATH NLSPATH OPENSSL_CONF OPENSSL_ENGINES",
        "OPENSSL_MODULES",
        # Interpreters
        "AWKLIBPATH AWKPATH BUNDLE_GEMFILE CLASSPATH DOTNET_STARTUP_HOOKS ERL_AFLAGS ERL_FLAGS",
        "ERL_LIBS GEM_HOME GEM_PATH JAVA_HOME JAVA_OPTS JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS",
        "_JAVA_OPTIONS NODE_OPTIONS NODE_PATH PERLLIB PHPRC PHP_INI_SCAN_DIR PSModulePath",
        "PYTHONBREAKPOINT PYTHONEXECUTABLE PYTHONHOME PYTHONINSPECT PYTHONPATH PYTHONPLATLIBDIR",
        "PYTHONPYCACHEPREFIX PYTHONSTARTUP PYTHONUSERBASE PYTHONWARNINGS RUBYLIB RUBYOPT RUBYPATH",
        "R_ENVIRON R_ENVIRON_USER R_PROFILE R_PROFILE_USER TCLLIBPATH",
        # Tools that run a command from a variable
        "BROWSER EDITOR GIT_ASKPASS GIT_EDITOR GIT_EXEC_PATH GIT_EXTERNAL_DIFF GIT_PAGER",
        "GIT_PROXY_COMMAND GIT_SSH GIT_SSH_COMMAND GIT_TEMPLATE_DIR LESSOPEN MAKEFILES MAKEFLAGS",
        "PAGER RSYNC_CONNECT_PROG RSYNC_RSH SSH_ASKPASS SUDO_ASKPASS TAR_OPTIONS VISUAL",
        "XDG_CONFIG_HOME",
    )
    for name in group.split()
)
_PREFIXES: Final = (
    "BASH_",
    "DYLD_",
    "GIT_CONFIG",
    "LD_",
    "LUA_CPATH",
    "LUA_INIT",
    "LUA_PATH",
    "PERL5",
)


def can_run_code(name: str) -> bool:
    """Return whether the variable's value can determine which code a script runs."""
    return name in _NAMES or name.startswith(_PREFIXES)


def accepts_code(parameter: Parameter) -> bool:
    """Return whether a parameter sets such a variable and does not restrict its values."""
    is_free = parameter.kind in ("text", "secret", "file") and not parameter.pattern
    return is_free and can_run_code(parameter.name)


def editors_variables(spec: JobSpec, values: Iterable[tuple[str, object]]) -> set[str]:
    """Return the names of those of a run's values that only an editor of the job may set.

    A value that the job has anyway changes nothing.
    """
    allowed = {it.name for it in spec.parameters if not accepts_code(it)}
    presets = {name: [value] for name, value in spec.environment.items()}
    presets |= {it.name: [it.default_value, *it.by_schedule.values()] for it in spec.parameters}
    return {name for name, it in values if name not in allowed and it not in presets.get(name, ())}
