"""Prepares text from a host's files for display: limited in size, and without credentials."""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from croncord.features.discovery.messages import TEXT_MAX
from croncord.text.credentials import looks_like_credential

MASK: Final = "***"
_SCANNED_MAX: Final = 2 * TEXT_MAX
Span = tuple[int, int]

_VALUE: Final = r"""(?P<secret>'[^']*+'?|"[^"]*+"?|(?:\\.|[^\s;&|'"])+)"""
_NAMED: Final = re.compile(r"(?<![\w.-])-*+(?P<name>[A-Za-z][\w.-]*+)=")
_OPTION: Final = re.compile(r"(?<!\S)--?(?P<name>[A-Za-z][\w-]++)\s++(?![-<>])")
_VALUE_AFTER_NAME: Final = re.compile(_VALUE)
_NAME_OF_NO_SECRET: Final = re.compile(
    r"^(?:no|ask|skip)_|(?:^|_)(?:sort|cache|partition|primary|public|ssh|host|gpg)_key$"
    r"|_(?:file|path|dir|fd|stdin|env|command|cmd|id|name|type|user|method|days|ttl)$",
    re.IGNORECASE,
)
_NAME_OF_TEXT: Final = re.compile(r"pass(?!in|out)|secret|token|pwd", re.IGNORECASE)
_REFERENCE: Final = re.compile(r"""^"?(?:\$[({A-Za-z_]|`)|^(?:yes|no|true|false|[01])$""")
"""A value that names where the credential is, or that is a switch."""

_HEADER: Final = "(?:authorization|cookie|token|api[-_]?key|auth-key|secret|password)"
_ANYWHERE: Final = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"://[^\s/:@]*+:(?!\d++/)(?P<secret>[^\s@]{1,256}+(?:@[^\s@/]{1,64}(?=@)){0,4})@",
        r"://(?P<secret>[^\s/:@]{20,}+)@",
        rf"""{_HEADER}\\?['"]?:\s*+\\?['"]?(?>(?:bearer|basic|token)\s++|)(?P<secret>[^'"\\\n]++)""",
        rf"\bpass:{_VALUE}",
        rf"\bidentified\sby\s++{_VALUE}",
        r"(?<![\w-])(?P<secret>(?-i:gh[pousr]_|github_pat_|glpat-|xox[abp]-|[sr]k_live_|eyJ)[\w.-]{16,})",
        r"(?:hooks\.slack\.com|hc-ping\.com|nosnch\.in|cronitor\.link|/api/push)/(?P<secret>[\w/-]++)",
    )
)
_PAIR: Final = r"""(?P<quote>['"])?[^\s'":,%]*+[:,%](?P<secret>(?(quote)[^'"]++|\S++))"""
_OF_PROGRAMS: Final = tuple(
    (re.compile(program), re.compile(option))
    for program, option in (
        (r"mysql\w*|mariadb[\w-]*|mariabackup|xtrabackup|7z[ar]?|(?:un)?rar", rf"-p{_VALUE}"),
        (r"sshpass|mongo\w*|mydumper|login|cqlsh", rf"-p\s*+{_VALUE}"),
        (r"redis-cli|valkey-cli", rf"-a\s++{_VALUE}"),
        (r"ldap\w+", rf"-w\s*+{_VALUE}"),
        (r"(?:un)?zip|sqlcmd|bcp|ipmitool|mosquitto_[ps]ub", rf"-P\s*+{_VALUE}"),
        (r"openssl", rf"-[kK]\s++{_VALUE}"),
        (r"curl|lftp|smbclient", rf"(?:-[A-Za-z]{{0,8}}[uU]|--(?:proxy-)?user)[\s=]*+{_PAIR}"),
        (r"sqlplus|rman|(?:exp|imp)(?:dp)?", r"(?:\w++=)?\w++/(?P<secret>[^\s@/]++)(?!/)"),
    )
)
"""Options that take a credential only after the name of certain programs."""
_PROGRAM: Final = re.compile(rf"(?:.*bin/)?({'|'.join(it.pattern for it, _ in _OF_PROGRAMS)})")
_TOKEN: Final = re.compile(r"""[^\s;&|'"(`]++|[;&|'"]""")
_URL_PATH: Final = re.compile(r"""https?://[^\s/'"]++([^\s'"]*+)""")
_URL_TOKEN: Final = re.compile(r"(?<![\w:-])[\w:-]{20,}+")
"""Such as the key in the path of a chat's webhook or of a monitor's ping URL."""
_WORDS: Final = re.compile(r"(?:(?:[A-Za-z]{1,20}+\d{0,2}+|\d{1,8}+)(?:[-_:]|$))+")


def shown(text: str) -> str:
    """Return valid Unicode of limited length."""
    valid = text.encode(errors="surrogateescape").decode(errors="replace")
    return valid if len(valid) <= TEXT_MAX else valid[: TEXT_MAX - 1] + "…"


def masked(command: str) -> str:
    # Beyond the limit, the text only serves to recognize a credential that begins before it.
    parts: list[str] = []
    end = 0
    for start, stop in _secrets(command[:_SCANNED_MAX]):
        if start >= TEXT_MAX:
            break
        if not parts or start > end:
            parts += [command[end:start], MASK]
        end = max(end, stop)
    more = "…" if len(command) > max(end, TEXT_MAX) else ""
    return shown("".join([*parts, command[end:TEXT_MAX], more]))


def has_credential(command: str) -> bool:
    return bool(_secrets(command[:_SCANNED_MAX]))


@lru_cache(maxsize=8)  # an entry's command is examined for its display, its name and a warning
def _secrets(text: str) -> tuple[Span, ...]:
    return tuple(sorted(_find_secrets(text)))


def _find_secrets(text: str) -> Iterator[Span]:
    anywhere = (found for pattern in _ANYWHERE for found in pattern.finditer(text))
    for found in (*anywhere, *_named_values(text), *_option_values(text)):
        if not _REFERENCE.search(found["secret"]):
            yield found.span("secret")
    for url in _URL_PATH.finditer(text):
        tokens = _URL_TOKEN.finditer(text, *url.span(1))
        yield from (it.span() for it in tokens if not _WORDS.fullmatch(it[0]))


def _named_values(text: str) -> Iterator[re.Match[str]]:
    for pattern in (_NAMED, _OPTION):
        end = 0
        while named := pattern.search(text, end):
            end = named.end()
            name = re.sub(r"[.-]", "_", named["name"])
            if not looks_like_credential(name, "value") or _NAME_OF_NO_SECRET.search(name):
                continue
            if (value := _VALUE_AFTER_NAME.match(text, end)) is None:
                continue
            end = value.end()
            is_path = value[0].lstrip("'\"").startswith(("/", "~/", "./"))
            if not is_path or _NAME_OF_TEXT.search(name):
                yield value


def _option_values(text: str) -> Iterator[re.Match[str]]:
    option: re.Pattern[str] | None = None
    quote, end = "", 0
    for token in _TOKEN.finditer(text):
        word = token[0]
        if word in "'\"":
            quote = "" if quote == word else quote or word
        elif word in ";&|":
            option = option if quote else None
        elif token.start() < end:
            continue
        elif option and (found := option.match(text, token.start())):
            option, end = None, found.end()  # a later one belongs to the command that it starts
            yield found
        elif program := _PROGRAM.fullmatch(word):
            option = next(it for name, it in _OF_PROGRAMS if name.fullmatch(program[1]))
