"""Splits and redacts node URLs. `urllib` cannot: they may name several hosts and contain unescaped passwords."""

import re
from dataclasses import dataclass, replace
from urllib.parse import quote, unquote

_SEPARATOR = re.compile(r"[,;]\s*(?=(?:disques?|rediss?)://)")
#: An option, a scheme for TLS even with a typo, or a further URL of any scheme.
_NO_CREDENTIALS = re.compile(r"(?i)[?&](?:ssl|tls|password)\w*=|(?:disques|rediss)[\w+]*:?/|[,;\s][\w+]+://")


@dataclass(frozen=True, repr=False)
class Url:
    scheme: str
    username: str | None
    password: str | None
    #: The hosts, separated by commas, and the path.
    location: str
    query: str
    #: Whether the text before the last `@` has options or another URL in it, as in `host?ssl_ca_certs=/openssl@3`.
    is_ambiguous: bool

    def render(self, password: str | None) -> str:
        """The URL without its query, with `password` inserted as it is. `None` omits the credentials."""
        credentials = "" if password is None else f"{quote(self.username or '', safe='')}:{password}@"
        return f"{self.scheme}://{credentials}{self.location}"


def parse(text: str) -> list[Url]:
    """Split one URL, or several with commas or semicolons between them. Nothing is validated."""
    urls = []
    for part in _SEPARATOR.split(text.strip()):
        scheme, separator, rest = part.partition("://")
        if not separator:
            scheme, rest = "disque", part
        credentials, at, rest = rest.rpartition("@")
        username, colon, password = credentials.partition(":")
        if not colon:
            username, password = "", username
        location, _, query = rest.partition("?")
        login = unquote(username) or None, unquote(password) if at else None
        urls.append(
            Url(scheme.lower(), *login, location, query, is_ambiguous=bool(_NO_CREDENTIALS.search(credentials)))
        )
    return urls


def redact(text: str, mask: str | None = "**") -> str:
    """Drop queries and replace passwords with `mask`. `None` drops the credentials."""
    return ",".join(url.render(None if url.password is None else mask) for url in parse(text))


def normalize(text: str, password: str | None = None) -> str:
    """Rewrite credentials as percent-encoded `user:password@`, the only form that other libraries redact.

    `password` replaces that of each URL.
    """
    urls = [replace(url, password=password or url.password) for url in parse(text)]
    return ";".join(
        url.render(url.password and quote(url.password, safe="")) + (f"?{url.query}" if url.query else "")
        for url in urls
    )
