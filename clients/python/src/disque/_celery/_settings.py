"""Reads addresses and TLS options from Celery's settings, and keeps passwords out of Celery's reports."""

import inspect
import os
import re
import ssl
from collections.abc import Mapping, MutableMapping
from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl

import redis

from .._connection import _urls
from .._nodes import DEFAULT_PORT, Address, nodes_of, with_shared_tls

_TLS_OPTIONS = sorted(name for name in inspect.signature(redis.SSLConnection).parameters if name.startswith("ssl_"))
#: Celery's reports print the backend's query, so it must not hold the password of a key.
_QUERY_OPTIONS = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile", "ssl_cert_reqs", "ssl_check_hostname")
_VERIFY_MODES = {"none": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_BOOLEANS = {"true": True, "1": True, "false": False, "0": False}
#: In `disques+redis://`, Celery takes the part before the plus for the name of the transport or backend.
_PREFIX = re.compile(r"(?i)^disques?\+")


def seeds(url: str, use_ssl: object) -> list[Address]:
    """The nodes in `url`. They use TLS if the scheme, the query or the `use_ssl` setting asks for it."""
    if use_ssl and not isinstance(use_ssl, (bool, Mapping)):
        raise ValueError("broker_use_ssl and redis_backend_use_ssl must be a boolean or a dict")
    use_ssl = use_ssl or url.lower().startswith("disques+")
    url = _PREFIX.sub("", url)
    nodes = [node for part in _urls.parse(url) for node in nodes_of(_for_client(part))]
    query = _query_options(url)
    if not use_ssl and not query:
        return with_shared_tls(nodes)
    given = {name: value for name, value in query.items() if value}
    options = _tls_options({**(use_ssl if isinstance(use_ssl, Mapping) else {}), **given})
    return [replace(node, tls=True, tls_options=options) for node in nodes]


def _for_client(url: _urls.Url) -> _urls.Url:
    """In Celery, a URL without a host means this machine."""
    host = "localhost" if url.location[:1] in ("", "/", ":") else ""
    return replace(url, location=host + url.location, query="")


def refuse_tls_in(transport_options: Mapping[str, object], setting: str) -> None:
    """Raise if the transport options ask for TLS, which only the URL and `setting` turn on."""
    for name, value in transport_options.items():
        if re.search("ssl|tls", name, re.IGNORECASE) and value is not None and value is not False:
            raise ValueError(f"{name!r} is no transport option. For TLS, use a disques:// URL or {setting}")


def broker_seeds(connection: Any) -> list[Address]:
    """The nodes of a `kombu.Connection`, followed by those of its other disque URLs."""
    refuse_tls_in(connection.transport_options, "broker_use_ssl")
    nodes = _current_seeds(connection)
    for url in _disque_urls(connection):
        nodes += _with_login(seeds(url, connection.ssl), connection.userid, connection.password)
    by_place: dict[tuple[str, int], Address] = {}
    for node in with_shared_tls(nodes):
        by_place.setdefault((node.host, node.port), node)
    return list(by_place.values())


def keep_urls_whole_on_failover(connection: Any) -> None:
    """Kombu parses the next URL itself, which fails for one with several hosts and drops the TLS options of a query."""
    switch, urls = type(connection).switch, _disque_urls(connection)
    transport = "disques" if broker_seeds(connection)[0].tls else "disque"

    def switch_to(url: str) -> None:
        if url not in urls:
            return switch(connection, url)  # type: ignore[no-any-return]
        switch(connection, "localhost")
        connection.hostname, connection.transport_cls = _PREFIX.sub("", url), transport

    if urls and urls[0] == connection.alt[0]:
        connection.switch = switch_to


def restore_backend_url(conf: Mapping[str, Any], redacted: str) -> str:
    """The configured URL, with its credentials and options, if it names the same nodes."""
    url = getattr(conf, "result_backend", None)
    return url if isinstance(url, str) and _urls.redact(url, None) == redacted else redacted


def _disque_urls(connection: Any) -> list[str]:
    """Those of its failover URLs that are not for another kind of broker.

    With `broker_transport` or a prefix, the present URL may have the scheme of Redis, and then so may the others.
    """
    schemes = {"disque", "disques", _scheme(connection.hostname or "")} - {""}
    return [url for url in connection.alt if _PREFIX.match(url) or _scheme(url) in schemes]


def _scheme(url: str) -> str:
    return url.partition("://")[0].lower() if "://" in url else ""


def _current_seeds(connection: Any) -> list[Address]:
    url = connection.hostname or "localhost"
    use_ssl = connection.ssl or connection.transport_cls == "disques"
    if "://" not in url:
        # On failover from another kind of broker, Kombu splits the URL into fields.
        if _is_ipv6_address(url):
            url = f"[{url}]"
        if ":" not in url or url.endswith("]"):
            url = f"{url}:{connection.port or DEFAULT_PORT}"
    nodes = seeds(url, use_ssl)
    username, password = connection.userid, connection.password
    if password is None and connection.alt:
        # Kombu takes the password in `password@host` for a user name.
        username, password = None, username
    return _with_login(nodes, username, password)


def _with_login(nodes: list[Address], username: str | None, password: str | None) -> list[Address]:
    if password is None:
        return nodes
    return [replace(node, username=username, password=password) if node.password is None else node for node in nodes]


def redact_broker_info(connection: Any) -> None:
    """Make `password` the only secret in `connection.info()`: `celery inspect stats` returns all other fields.

    Kombu has no hook for this. Changing the connection's attributes instead would change its key in Kombu's pools.
    """

    def info() -> dict[str, Any]:
        fields: dict[str, Any] = type(connection).info(connection)
        if connection.transport.driver_type != "disque":
            return fields  # It has failed over to another kind of broker.
        seed = broker_seeds(connection)[0]
        if "://" in fields["hostname"] or "@" in fields["hostname"]:
            fields["hostname"] = _urls.redact(fields["hostname"], None)
        fields["userid"], fields["password"] = seed.username, seed.password
        fields["alternates"] = [each for url in fields["alternates"] for each in _redacted_per_host(url)]
        if seed.tls_options:
            fields["ssl"] = {name: value for name, value in seed.tls_options.items() if name != "ssl_password"}
        return fields

    connection.info = info
    # Kombu pickles the values of `info()`, and the copy needs the real ones.
    connection.__reduce__ = lambda: (type(connection), tuple(type(connection).info(connection).values()))


def normalize_backend_url(conf: MutableMapping[str, Any], url: str) -> None:
    """Replace the backend's URL in the settings with an equivalent one that Celery is able to redact."""
    normalized = _urls.normalize(url)
    if "@" not in url or normalized == url:
        return
    for settings in (conf, os.environ):
        for key in list(settings):
            if str(key).lower().endswith("result_backend") and settings[key] == url:
                settings[key] = normalized


def _redacted_per_host(text: str) -> list[str]:
    """Celery parses these URLs again, and accepts one host in each."""
    urls = [replace(url, location=host.strip()) for url in _urls.parse(text) for host in url.location.split(",")]
    return [url.render(None if url.password is None else "**") for url in urls]


def _is_ipv6_address(host: str) -> bool:
    return host.count(":") > 1 and not any(character in host for character in "[,@")


def _query_options(text: str) -> dict[str, str]:
    options = dict(pair for url in _urls.parse(text) for pair in parse_qsl(url.query, keep_blank_values=True))
    if options.keys() - _QUERY_OPTIONS:
        raise ValueError(f"a URL takes only the options {', '.join(_QUERY_OPTIONS)}. For TLS, begin with disques://")
    return options


def _tls_options(given: Mapping[str, object]) -> dict[str, object]:
    """Arguments for `redis.SSLConnection`. Celery's settings for AMQP have the same names without `ssl_`."""
    options = {}
    for key, value in given.items():
        name = f"ssl_{key.removeprefix('ssl_')}"
        if name not in _TLS_OPTIONS:
            raise ValueError(f"unknown TLS option {key!r}; the options are {', '.join(_TLS_OPTIONS)}")
        options[name] = os.fspath(value) if isinstance(value, os.PathLike) else value
    mode = options.get("ssl_cert_reqs", ssl.CERT_REQUIRED)
    if not isinstance(mode, int):
        # As in redis-py, None means "none".
        mode = _VERIFY_MODES.get(str(mode).lower().removeprefix("cert_"))
    if mode not in _VERIFY_MODES.values():
        raise ValueError("ssl_cert_reqs must be required, optional or none")
    check_hostname = _BOOLEANS.get(str(options.get("ssl_check_hostname", True)).lower())
    if check_hostname is None:
        raise ValueError("ssl_check_hostname must be true or false")
    return {**options, "ssl_cert_reqs": mode, "ssl_check_hostname": check_hostname and mode != ssl.CERT_NONE}
