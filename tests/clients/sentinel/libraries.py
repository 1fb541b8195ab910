"""The producer and the worker of each library. All but those of redis-rs are the ones in examples/workers."""

import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

CLIENTS = Path(__file__).resolve().parents[1]
EXAMPLES = CLIENTS.parents[1] / "examples/workers"
ROLES = ("producer", "worker")

# The folder of each library's example, and the edit to its connection file that selects the library.
VARIANTS = {
    "redis-py-resp3": ("python", None),
    "redis-py-resp2": ("python", ('"protocol": 3', '"protocol": 2')),
    "ioredis": ("node", None),
    "node-redis": ("node", ("./ioredis.mjs", "./node-redis.mjs")),
    "redis-rb": ("ruby", None),
    "redis-client": ("ruby", ("require_relative 'redis_rb'", "require_relative 'redis_client'")),
    "predis": ("php", None),
    "phpredis": ("php", ("/predis.php", "/phpredis.php")),
    "redigo": ("go", None),
    "go-redis": ("go", None),
}
LIBRARIES = [*VARIANTS, "redis-rs"]


@functools.cache
def commands_of(library, folder):
    """Prepares a library's programs in `folder`, and returns the command for each role."""
    if library == "redis-rs":
        return {role: [CLIENTS / "rust/target/debug/sentinel", role] for role in ROLES}
    language, edit = VARIANTS[library]
    shutil.copytree(EXAMPLES / language, folder, dirs_exist_ok=True)
    [connection] = folder.glob("connection.*")
    if edit:
        assert edit[0] in connection.read_text()
        connection.write_text(connection.read_text().replace(*edit))
    if language == "go":
        # Debian's packages of Go libraries are sources below /usr/share/gocode.
        # Without cgo, a program that Debian unstable has built runs on this system too.
        environment = os.environ | {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
        for role in ROLES:
            files = [f"{role}.go", "connection.go", f"{library}.go"]
            subprocess.run(["go", "build", *files], cwd=folder, env=environment, check=True)
        return {role: [folder / role] for role in ROLES}
    if language == "node":
        (folder / "node_modules").mkdir()
        (folder / "node_modules/ioredis").symlink_to(CLIENTS / "node_modules/ioredis6")
        (folder / "node_modules/@redis").symlink_to(CLIENTS / "node_modules/redis6/node_modules/@redis")
    interpreter = sys.executable if language == "python" else language
    return {role: [interpreter, connection.with_stem(role)] for role in ROLES}
