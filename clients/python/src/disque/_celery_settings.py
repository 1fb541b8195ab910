"""Reads addresses and TLS options from Celery's settings, and keeps passwords out of Celery's reports."""

from __future__ import annotations

import inspect
import os
import ssl
from collections.abc import Mapping, MutableMapping
from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl

import redis

from . import _urls
from ._core import DEFAULT_PORT, Address, addresses

_TLS_OPTIONS = sorted(name for name in inspect.signature(redis.SSLConnection).parameters if name.startswith("ssl_"))
#: Celery's reports print the backend's query, so it must not hold the password of a key.
_QUERY_OPTIONS = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile", "ssl_cert_reqs", "ssl_check_hostname")
_VERIFY_MODES = {"none": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_BOOLEANS = {"true": True, "1": True, "false": False, "0": False}


def seeds(url: str, use_ssl: object) -> list[Address]:
    """The nodes in `url`. They use TLS if the scheme, the query or the `use_ssl` setting asks for it."""
    if use_ssl and not isinstance(use_ssl, (bool, Mapping)):
        raise ValueError("broker_use_ssl and redis_backend_use_ssl must be a boolean or a dict")
    nodes = addresses(url)
    given = {**(use_ssl if isinstance(use_ssl, Mapping) else {}), **_query_options(url)}
    if not use_ssl and not given:
        return nodes
    options = _tls_options(given)
    return [replace(node, tls=True, tls_options=options) for node in nodes]


def broker_seeds(connection: Any) -> list[Address]:
    """The nodes of a `kombu.Connection`."""
    url = connection.hostname or "localhost"
    if "://" not in url:
        # On failover Kombu splits the next URL into fields, and the scheme becomes the name of the transport.
        if _is_ipv6_address(url):
            url = f"[{url}]"
        if ":" not in url or url.endswith("]"):
            url = f"{url}:{connection.port or DEFAULT_PORT}"
    nodes = seeds(url, connection.ssl or connection.transport_cls == "disques")
    username, password = connection.userid, connection.password
    if password is None and connection.alt:
        # Kombu takes the password in `password@host` for a user name.
        username, password = None, username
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
        fields["alternates"] = [_urls.redact(url) for url in fields["alternates"]]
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


def _is_ipv6_address(host: str) -> bool:
    return host.count(":") > 1 and not any(character in host for character in "[,@")


def _query_options(text: str) -> dict[str, str]:
    pairs = [pair for url in _urls.parse(text) for pair in parse_qsl(url.query)]
    options = {name: value for name, value in pairs if name.startswith("ssl")}
    if options.keys() - _QUERY_OPTIONS:
        raise ValueError(f"the only TLS options allowed in a URL are {', '.join(_QUERY_OPTIONS)}")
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
