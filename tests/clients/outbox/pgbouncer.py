"""A temporary PgBouncer in transaction mode. Like the PostgreSQL behind it, it has only a Unix socket."""

import contextlib
import os
import pathlib
import shutil
import subprocess
import tempfile

import postgres
import psycopg
from processes import wait_until

SETTINGS = """
[databases]
* = host={server} user=postgres
[pgbouncer]
unix_socket_dir = {folder}
listen_port = 5432
auth_type = any
pool_mode = transaction
server_round_robin = 1
"""


@contextlib.contextmanager
def started(url):
    """Yield the URL of this database behind the pooler, where consecutive transactions get different connections."""
    database, server = url.split("?host=")
    program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
    with tempfile.TemporaryDirectory(prefix="disque-pgbouncer-") as folder, contextlib.ExitStack() as cleanup:
        pathlib.Path(folder, "settings.ini").write_text(SETTINGS.format(server=server, folder=folder))
        if postgres.USER:
            shutil.chown(folder, postgres.USER)
        process = cleanup.enter_context(
            subprocess.Popen([program, "--quiet", "settings.ini"], cwd=folder, user=postgres.USER)
        )
        cleanup.callback(process.kill)
        pooled = f"{database}?host={folder}"
        wait_until(lambda: _open_server_connections(pooled), "PgBouncer answers")
        yield pooled


def _open_server_connections(url):
    with contextlib.suppress(psycopg.OperationalError), contextlib.ExitStack() as transactions:
        for _ in range(5):
            transactions.enter_context(psycopg.connect(url)).execute("SELECT 1")
        return True
