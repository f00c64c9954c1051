"""Recognition of credentials in variables and commands. No other module decides what one is.

A recognized credential is masked where a definition is shown. Its `Search` says whether it can also
be masked in a script's output without damage to ordinary text.

Imported by the shim: standard library only, and each pattern is compiled on its first use.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, lru_cache
from typing import Final, Literal, NamedTuple

Span = tuple[int, int]
Search = Literal["anywhere", "as_word", "in_place", "nowhere", "unknown"]
"""`in_place`: only where the text around it marks it as a credential, as in `--password=abc`."""

CHARACTERS_MIN: Final = 4
"""A shorter value would match everywhere."""
PRINTED_CHARACTERS_MAX: Final = 512
"""How far `printed_spans` must see back from the end of a piece."""
_DISTINCT_CHARACTERS_MIN: Final = 8
_KEY_CHARACTERS_MIN: Final = 16

_NAME: Final = (
    r"(?i)PASSW(OR)?D|PASSPHRASE|SECRET|TOKEN|CREDENTIAL|APIKEY|WEBHOOK"
    r"|(^|_)(PASS|AUTH|KEY|PAT|DSN)($|_)|_PWD$"
)
_NAME_OF_SETTING: Final = (
    r"(?i)^(?:no|ask|skip)_|(?:^|_)(?:sort|cache|partition|primary|public|ssh|host|gpg)_key$"
    r"|_(?:file|path|dir|fd|stdin|env|command|cmd|id|name|type|user|method|days|ttl)$"
)
_NAME_OF_TEXT: Final = r"(?i)pass(?!in|out)|secret|token|pwd"
"""Unlike a key, these are rarely given as the path of a file."""
_CERTAIN_NAME: Final = (
    r"(?i)(?:pass|passphrase|pwd|secret|token|.key|auth|pat|credentials?|webhook(?:_url)?)_?\d*+$"
    r"|^(?-i:KEY)$|(?:passw(?:or)?d|(?<![a-z])(?:pass|secret)_)"
    r"(?!_?(?:store|backend|provider|manager|engine|policy|enc|hash|length|min|max|mode|prompt"
    r"|prefix|region|expir|auth|req|through))"
)
"""It names the credential itself. Other names, such as `AUTH_BACKEND`, may only be about one."""

_SWITCH: Final = r"yes|no|true|false|[01]"
_KEYWORD: Final = (
    r"(?i)yes|no|on|off|true|false|none|null|(?:en|dis)abled?|auto|always|never|default"
    r"|required|optional|basic|digest|bearer|trust"
)
_COMMON: Final = r"\d{1,5}(?:\.\d++)?[a-z]{0,2}|[Pp]assword"
"""Error messages are full of these."""
_PATH: Final = r"(?:~|\.\.?)/|/[a-z._-]++\d*+(?:/|$)|(?:[\w-]++/)+[\w-]++\.[a-z]{2,4}$"
_WORD: Final = r"[A-Za-z][a-z]{0,15}|[A-Z]{1,16}|\d{1,11}"
_ORDINARY_PART: Final = (
    r"[A-Z]?[a-z]{1,15}+(?:[A-Z][a-z]{2,15}+){0,2}\d{0,3}|[A-Z]{1,12}\d{0,4}|\d{1,11}[a-z]{0,3}"
)
_ENCODED: Final = r"[\w+/.~-]++=*+"
_REFERENCE: Final = r""""?(?:\$[({A-Za-z_]|`)"""
"""A shell expression that names where the credential is."""
_CODE: Final = r"(?i)[a-z_][\w.]*+(?:[(\[]|,$)|(?=[\w.]*(?:pass|token|key|secret))[a-z_.]++\)+$"
"""The value of a keyword argument in a script that is not for a shell."""

_VALUE: Final = r"""(?P<secret>'[^']*+'?|"[^"]*+"?|(?:\\.|[^\s;&|'"])+)"""
_ASSIGNMENT: Final = r"(?<![\w.-])-*+(?P<name>[A-Za-z][\w.-]*+)="
_VARIABLE: Final = (
    r"""(?<![^\s;('"])(?P<name>[A-Z][A-Z\d_]*+|[a-z]++_proxy)="""
    r"""(?P<quote>['"]?)(?P<value>[^\s;&|'"`$()]++)(?P=quote)(?![^\s;&|)])"""
)
"""An environment variable to which a command assigns a literal value."""
_OPTION: Final = r"(?<!\S)--?(?P<name>[A-Za-z][\w-]++)\s++(?![-<>])"
_USER_INFO: Final = (
    r"://[^\s/:@]*+:(?!\d++/)(?P<secret>[^\s@]{1,256}+(?:@[^\s@/]{1,64}(?=@)){0,4})@"
)
_HEADER: Final = (
    r"(?i)(?:authorization|cookie|token|api[-_]?key|auth-key|secret|password)"
    r"""\\?['"]?:\s*+\\?['"]?(?>(?:bearer|basic|token)\s++|)(?P<secret>[^'"\\\n]++)"""
)
_FORMATS: Final = (
    _USER_INFO,
    r"://(?P<secret>[^\s/:@]{20,}+)@",
    rf"(?i)\bpass:{_VALUE}",
    rf"(?i)\bidentified\sby\s++{_VALUE}",
    r"(?<![\w-])(?P<secret>(?:gh[pousr]_|github_pat_|glpat-|xox[abp]-|[sr]k_live_|eyJ)[\w.-]{16,})",
    r"(?i)(?:hooks\.slack\.com|hc-ping\.com|nosnch\.in|cronitor\.link|/api/push)/(?P<secret>[\w/-]++)",
)
_IN_FORMATS: Final = (
    *(
        "://",
        "pass:",
        "identified",
        "ghp_",
        "gho_",
        "ghu_",
        "ghs_",
        "ghr_",
        "github_pat_",
        "glpat-",
    ),
    *("xox", "k_live_", "eyj", "slack.com", "hc-ping", "nosnch", "cronitor", "/api/push"),
)
_IN_NAMES: Final = (
    *(
        "pass",
        "secret",
        "token",
        "credential",
        "key",
        "webhook",
        "auth",
        "pat",
        "dsn",
        "pwd",
        "cookie",
    ),
)
"""Each match of `_FORMATS`, and of `_NAME` or `_HEADER`, has one of these texts in lower case.

Most lines have none, and a search for them is many times faster than the patterns.
"""
_CONNECTION_STRINGS: Final = (
    r"(?<!\S)(?!mailto:)[^\s/:@]*+:(?!//)(?P<secret>[^\s@]{1,256}+)@(?!sha256:)",
    r"(?i)(?:passw(?:or)?d|pwd|secret|token|api_?key)=(?P<secret>[^\s;&]++)",
)
"""Only for the value of a variable. In a command, they would also match paths and `PWD=`."""
_PAIR: Final = r"""(?P<quote>['"])?[^\s'":,%]*+[:,%](?P<secret>(?(quote)[^'"]++|\S++))"""
_OF_PROGRAMS: Final = (
    (r"mysql\w*|mariadb[\w-]*|mariabackup|xtrabackup|7z[ar]?|(?:un)?rar", rf"-p{_VALUE}"),
    (r"sshpass|mongo\w*|mydumper|login|cqlsh", rf"-p\s*+{_VALUE}"),
    (r"redis-cli|valkey-cli", rf"-a\s++{_VALUE}"),
    (r"ldap\w+", rf"-w\s*+{_VALUE}"),
    (r"(?:un)?zip|sqlcmd|bcp|ipmitool|mosquitto_[ps]ub", rf"-P\s*+{_VALUE}"),
    (r"openssl", rf"-[kK]\s++{_VALUE}"),
    (r"curl|lftp|smbclient", rf"(?:-[A-Za-z]{{0,8}}[uU]|--(?:proxy-)?user)[\s=]*+{_PAIR}"),
    (r"sqlplus|rman|(?:exp|imp)(?:dp)?", r"(?:\w++=)?\w++/(?P<secret>[^\s@/]++)(?!/)"),
)
"""Options that take a credential only after the name of certain programs."""
_PROGRAMS: Final = "|".join(program for program, _ in _OF_PROGRAMS)
_PROGRAM: Final = rf"""(?:(?<![^\s;&|'"(`])|(?<=bin/))({_PROGRAMS})(?![^\s;&|'"(`])"""
_LEXEME: Final = r"""[^\s;&|'"(`]++|[;&|'"]"""
_CLOSED_QUOTES: Final = r"""(?:[^'"]++|'[^']*+'|"[^"]*+"|(?!))*+"""
_URL_PATH: Final = r"""https?://[^\s/'"]++([^\s'"]*+)"""
_URL_KEY: Final = r"(?<![\w:-])[\w:-]{20,}+"
"""Such as the key in the path of a chat's webhook or of a monitor's ping URL."""
_URL_WORDS: Final = r"(?:(?:[A-Za-z]{1,20}+\d{0,2}+|\d{1,8}+)(?:[-_:]|$))+"
_PRINTED_NAME_ENDS: Final = (
    *("PASSWORD=", "PASSWD=", "PASSPHRASE=", "PASS=", "_PWD=", "SECRET=", "TOKEN=", "KEY="),
)
"""A search for literal text is many times faster than one for a pattern."""
_PRINTED_VALUE: Final = r"""'([^'\n]++)|"([^"\n]++)|([^\s'"\x1b]++)"""
_NAME_CHARACTERS: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
_NAME_CHARACTERS_MAX: Final = 64
_OTHER_TEXT: Final = r"""\d++[^\w@]|.*["'<>\]]"""
"""A port and other text, up to an email address, as in `"http://db:80","ada@example.com"`."""
_OPEN_USER_INFO: Final = r"://[^\s/:@\[]*+:(?!\d++(?!\w))(?P<secret>[^\s@/]{1,256}+)\Z"


class Credential(NamedTuple):
    value: str
    search: Search

    @property
    def is_searched(self) -> bool:
        """Whether logs are searched for the value."""
        return self.search in ("anywhere", "as_word")


UNKNOWN: Final = Credential("", "unknown")
"""Stands for credentials whose values are not known, so that no text can be shown."""


class _Match(NamedTuple):
    span: Span
    text: str
    is_certain: bool
    """Whether even ordinary words are a credential in that place."""


def is_credential(name: str, value: str) -> bool:
    """Whether a variable seems to hold a password, token or key.

    A switch, such as `1` or `false`, does not. Nor does a name that describes a credential, such as
    `*_METHOD` or `*_ID`, unless its value is a random key of 16 or more characters.
    """
    return bool(credentials_in_variable(name, value))


def credential_spans(command: str) -> list[Span]:
    """Return where a command has credentials, with their quotes, in order. They can overlap.

    An adopted timer stores a digest of its masked command. If the spans change, a change of the
    timer that a user has accepted is reported again.
    """
    return sorted(it.span for it in _command_matches(command))


def url_password_spans(text: str) -> list[Span]:
    """Return the only credentials that can be recognized in any text without a guess."""
    found = _compiled(_USER_INFO).finditer(text)
    return [it.span("secret") for it in found if not _compiled(_REFERENCE).match(it["secret"])]


def printed_variable_spans(text: str) -> Iterator[Span]:
    """Yield the values in lines such as `PGPASSWORD=…`, which `env` and `set -x` print."""
    for name_end in _PRINTED_NAME_ENDS:
        at = 0
        while (start := text.find(name_end, at)) >= 0:
            at = start + len(name_end)
            before = text[max(0, at - _NAME_CHARACTERS_MAX) : at - 1]
            name = before[len(before.rstrip(_NAME_CHARACTERS)) :]
            if found := _compiled(_PRINTED_VALUE).match(text, at):
                at = found.end()
                value = found.lastindex or 0
                if _is_printed_credential(name, found[value]):
                    yield found.span(value)


@lru_cache(maxsize=256)  # a traced loop prints the same line many times
def _is_printed_credential(name: str, value: str) -> bool:
    if _compiled(_REFERENCE).match(value) or not _is_named_credential(name, value):
        return False
    return _credential(value, is_certain=_is_certain(name)).is_searched


def printed_spans(text: str) -> list[Span]:
    """Return the credentials in a piece of a log that its job does not need to know.

    Every log is scanned, and masking cannot be undone, so these are only the surest forms.
    """
    spans = [*printed_variable_spans(text)] if "=" in text else []
    in_urls = url_password_spans(text) if "@" in text else []
    # The `@` may be in the next piece.
    if cut := _compiled(_OPEN_USER_INFO).search(text, max(0, len(text) - PRINTED_CHARACTERS_MAX)):
        in_urls.append(cut.span("secret"))
    return spans + [it for it in in_urls if not _compiled(_OTHER_TEXT).match(text, *it)]


def spans_in_variable(name: str, value: str) -> list[Span]:
    """Return the parts of a variable's value that are masked where it is shown."""
    if _is_named_credential(name, value) or _is_named_key(name, value):
        if _credential(value, is_certain=_is_certain(name)).search != "nowhere":
            return [(0, len(value))]
    return [it.span for it in (*_matches(value), *_in_connection_string(value))]


def spans_in_command(command: str) -> list[Span]:
    """Return the parts of a command or script that are masked where it is shown."""
    found = [it.span for it in _command_matches(command) if not _is_code(command, it)]
    for it in _variables(command):
        at = it.start("value")
        found += [(at + a, at + b) for a, b in spans_in_variable(it["name"], it["value"])]
    return found


def spans_in_prose(text: str) -> list[Span]:
    """Like `spans_in_command`, but keep a runbook's URL and words such as `token: see the wiki`."""
    found = (it for it in _marked_matches(text) if not _compiled(_REFERENCE).match(it.text))
    return [it.span for it in found if it.is_certain or not _is_ordinary(it.text)]


def credentials_in_variable(name: str, value: str) -> list[Credential]:
    """Nothing expands a variable's value, so it can also begin with `$`."""
    matches = [*_matches(value), *_in_connection_string(value)]
    parts = [_credential(unquoted(it.text), is_certain=it.is_certain) for it in matches]
    if _is_named_credential(name, value) or _is_named_key(name, value):
        return [*parts, _credential(value, is_certain=_is_certain(name))]
    # The whole value is no ordinary text, even if its password is.
    if any(it.search in ("as_word", "in_place") for it in parts):
        return [*parts, Credential(value, "anywhere")]
    return parts


def credentials_in_command(command: str) -> Iterator[Credential]:
    """Yield the values as the program gets them. A script counts as a command."""
    for variable in _variables(command):
        yield from credentials_in_variable(variable["name"], variable["value"])
    for it in _command_matches(command):
        if not _is_code(command, it):
            yield _credential(unquoted(it.text), is_certain=it.is_certain)


def _is_code(command: str, match: _Match) -> bool:
    return bool(_compiled(_CODE).match(match.text)) and command[match.span[0] - 1] == "="


def unquoted(word: str) -> str:
    """Return a word of a command without the shell's syntax around it."""
    if word.startswith(("'", '"')):
        return word[1:].removesuffix(word[0])
    return word.rstrip(")`")


def _variables(command: str) -> Iterator[re.Match[str]]:
    """Yield the assignments in those lines that can have a credential."""
    for line in _lines_with(command, (*_IN_NAMES, *_IN_FORMATS, "@")):
        yield from _compiled(_VARIABLE).finditer(command, *line)


def _credential(value: str, *, is_certain: bool) -> Credential:
    """Decide where the value is masked in a script's output.

    A path, or a keyword such as `off` or `basic`, is never masked. Fewer than four characters, up
    to five digits and the word `password` are masked only where they are marked as a credential.
    Another value of under eight characters, one word or up to 11 digits is masked as a whole word:
    `backup`, but not `pg_backup`. Any other value is masked wherever it appears.
    """
    if _compiled(_KEYWORD).fullmatch(value) or _compiled(_PATH).match(value):
        return Credential(value, "nowhere")
    if not is_certain and _is_ordinary(value):  # as in `echo "no token: log in"`
        return Credential(value, "nowhere")
    if len(value.strip()) < CHARACTERS_MIN or _compiled(_COMMON).fullmatch(value):
        return Credential(value, "in_place")
    if len(value) < _DISTINCT_CHARACTERS_MIN or _compiled(_WORD).fullmatch(value):
        return Credential(value, "as_word")
    return Credential(value, "anywhere")


def _is_ordinary(value: str) -> bool:
    """Whether it has only words and numbers, like a sentence, a host name or a plain URL."""
    parts = filter(None, _compiled(r"[\s.,:/_-]").split(value))
    return all(map(_compiled(_ORDINARY_PART).fullmatch, parts))


def _is_certain(name: str) -> bool:
    return bool(_compiled(_CERTAIN_NAME).search(name))


def _names_credential(name: str) -> bool:
    return bool(_compiled(_NAME).search(name)) and not _compiled(_NAME_OF_SETTING).search(name)


def _is_named_credential(name: str, value: str) -> bool:
    if not value or not _names_credential(name) or _compiled(_SWITCH).fullmatch(value):
        return False
    is_path = value.lstrip("'\"").startswith(("/", "~/", "./"))
    return not is_path or bool(_compiled(_NAME_OF_TEXT).search(name))


def _is_named_key(name: str, value: str) -> bool:
    """Whether the value is a key, even if its name is that of a setting, as `VAULT_SECRET_ID` is."""
    if not _compiled(_NAME).search(name) or len(value) < _KEY_CHARACTERS_MIN:
        return False
    if value.startswith("-----BEGIN"):
        return True
    is_encoded = _compiled(_ENCODED).fullmatch(value) and not _compiled(_PATH).match(value)
    return bool(is_encoded) and not _is_ordinary(value)


def _command_matches(command: str) -> Iterator[_Match]:
    return (it for it in _matches(command) if not _compiled(_REFERENCE).match(it.text))


def _marked_matches(text: str) -> Iterator[_Match]:
    """Yield the values that a name, an option or a prefix marks as credentials."""
    if lines := _lines_with(text, _IN_FORMATS):
        yield from _formatted(text, _FORMATS, lines)
    if lines := _lines_with(text, _IN_NAMES):
        yield from _formatted(text, [_HEADER], lines, is_certain=False)
        yield from _named_values(text, _ASSIGNMENT, lines)
        yield from _named_values(text, _OPTION, lines)
    yield from _option_values(text)


def _lines_with(text: str, markers: Iterable[str]) -> list[Span]:
    """Return the lines that have one of these ASCII texts in any case, in order."""
    lower = text.encode("ascii", "replace").lower().decode()  # of equal length
    lines = set()
    for marker in filter(lower.__contains__, markers):
        end = 0
        while (at := lower.find(marker, end)) >= 0:
            end = lower.find("\n", at) + 1 or len(lower)
            lines.add((lower.rfind("\n", 0, at) + 1, end))
    return sorted(lines)


@cache
def _in_line(pattern: str) -> re.Pattern[str]:
    """Compile it to match from anywhere in the rest of a line. A quoted value can end in a later one."""
    flags = re.IGNORECASE if pattern.startswith("(?i)") else re.NOFLAG
    return re.compile(rf".*?(?:{pattern.removeprefix('(?i)')})", flags)


def _matches(text: str) -> Iterator[_Match]:
    yield from _marked_matches(text)
    for url in _compiled(_URL_PATH).finditer(text):
        for token in _compiled(_URL_KEY).finditer(text, *url.span(1)):
            if not _compiled(_URL_WORDS).fullmatch(token[0]):
                yield _Match(token.span(), token[0], is_certain=True)


def _in_connection_string(value: str) -> Iterator[_Match]:
    for pattern in _CONNECTION_STRINGS:
        for found in _compiled(pattern).finditer(value):
            if not _compiled(_SWITCH).fullmatch(found["secret"]):
                yield _Match(found.span("secret"), found["secret"], is_certain=True)


def _formatted(
    text: str, patterns: Iterable[str], lines: Sequence[Span], *, is_certain: bool = True
) -> Iterator[_Match]:
    for pattern in map(_in_line, patterns):
        end = 0
        for start, stop in lines:
            while end < stop and (found := pattern.match(text, max(start, end))):
                end = found.end()
                if not _compiled(_SWITCH).fullmatch(found["secret"]):
                    yield _Match(found.span("secret"), found["secret"], is_certain)


def _named_values(text: str, pattern: str, lines: Sequence[Span]) -> Iterator[_Match]:
    end = 0
    for start, stop in lines:
        while end < stop and (named := _in_line(pattern).match(text, max(start, end))):
            end = named.end()
            name = named["name"].replace(".", "_").replace("-", "_")
            if not _names_credential(name):
                continue
            if (value := _compiled(_VALUE).match(text, end)) is None:
                continue
            end = value.end()
            if _is_named_credential(name, value[0]):
                yield _Match(value.span(), value[0], _is_certain(name))


def _option_values(text: str) -> Iterator[_Match]:
    quote = ""
    at = end = 0
    while program := _compiled(_PROGRAM).search(text, max(at, end)):
        quote = _open_quote(quote + text[at : program.start()])
        option = _option_of(program[1])
        at = len(text)
        for token in _compiled(_LEXEME).finditer(text, program.end()):
            word = token[0]
            if word in "'\"":
                quote = "" if quote == word else quote or word
            elif word in ";&|" and not quote:
                at = token.start()
                break
            elif found := _compiled(option).match(text, token.start()):
                at = token.start()
                end = found.end()  # a later one belongs to the command that it starts
                if not _compiled(_SWITCH).fullmatch(found["secret"]):
                    yield _Match(found.span("secret"), found["secret"], is_certain=True)
                break
            elif other := _compiled(_PROGRAM).search(word):
                option = _option_of(other[1])


def _open_quote(text: str) -> str:
    """Return the quote that is open at the end of the text, if any."""
    return _compiled(_CLOSED_QUOTES).sub("", text, count=1)[:1]


@lru_cache(maxsize=64)
def _option_of(program: str) -> str:
    return next(it for name, it in _OF_PROGRAMS if _compiled(name).fullmatch(program))


@cache
def _compiled(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern)
