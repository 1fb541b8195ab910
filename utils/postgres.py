"""A temporary PostgreSQL server for the tests and the measurement of the outbox. It has only a Unix socket."""

import contextlib
import glob
import os
import shutil
import subprocess
import tempfile
import urllib.parse
from collections.abc import Iterator

#: PostgreSQL refuses to run as root.
USER = "nobody" if os.geteuid() == 0 else None


class Postgres:
    def __init__(self, folder: str) -> None:
        self._folder = folder
        self._databases = 0

    def new_database(self) -> str:
        """Creates an empty database, and returns its URL."""
        self._databases += 1
        self.run("createdb", "--host", self._folder, "--username", "postgres", name := f"shop{self._databases}")
        return f"postgresql://postgres@/{name}?host={self._folder}"

    def control(self, *words: str) -> None:
        self.run("pg_ctl", "--pgdata", "data", "--log", "log", *words)

    def run(self, program: str, *words: str) -> str:
        # Debian keeps these programs off the PATH.
        folders = [*sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True), os.environ["PATH"]]
        if not (path := shutil.which(program, path=os.pathsep.join(folders))):
            raise FileNotFoundError(f"{program} is missing: install PostgreSQL")
        return subprocess.check_output([path, *words], cwd=self._folder, user=USER, text=True)


def jdbc_url(url: str) -> str:
    """Converts a database's URL for Java, whose driver needs junixsocket for a Unix socket."""
    parts = urllib.parse.urlsplit(url)
    query = dict(urllib.parse.parse_qsl(parts.query))
    socket = f"{query['host']}/.s.PGSQL.{query.get('port', 5432)}"
    factory = "org.newsclub.net.unix.AFUNIXSocketFactory$FactoryArg"
    login = f"user={parts.username}&sslmode=disable"
    return f"jdbc:postgresql://localhost{parts.path}?{login}&socketFactory={factory}&socketFactoryArg={socket}"


@contextlib.contextmanager
def started(*settings: str) -> Iterator[Postgres]:
    """Each setting is NAME=VALUE."""
    with tempfile.TemporaryDirectory(prefix="disque-postgres-") as folder:
        if USER:
            shutil.chown(folder, USER)
        server = Postgres(folder)
        server.run("initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "-Upostgres", "data")
        options = ["listen_addresses=", f"unix_socket_directories={folder}", *settings]
        server.control("start", "--options", " ".join(f"-c {option}" for option in options))
        try:
            yield server
        finally:
            server.control("stop", "--mode", "immediate")
