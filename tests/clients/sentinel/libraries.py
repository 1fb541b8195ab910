"""The producer and the worker of each library. All but those of redis-rs are the ones in examples/workers."""

import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

CLIENTS = Path(__file__).resolve().parents[1]
ROOT = CLIENTS.parents[1]
EXAMPLES = ROOT / "examples/workers"
ROLES = ("producer", "worker")
# tests/clients/java/install puts the libraries here.
JAVA_BUILDS = CLIENTS / ".venv/java"
# These options only make Java start faster.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]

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
    "jedis": ("java", None),
    "lettuce": ("java", ("new JedisLibrary(", "new LettuceLibrary(")),
}
LIBRARIES = [*VARIANTS, "redis-rs"]
# For each language, a part of `perform`, and code to insert before it. For some recipients, that code fails in a way
# that an ordinary `catch` misses.
BUGS = {
    "python": (
        "time.sleep(mail",
        """if mail["to"] == "bug": raise SystemExit("not implemented")
    if mail["to"] == "odd": raise type("Falsy", (Exception,), {"__len__": lambda _: 0})("\\udcff")
    """,
    ),
    "node": (
        "await sleep(seconds",
        "if (to === 'bug') throw 'not implemented'; if (to === 'odd') throw Object.create(null);",
    ),
    "ruby": (
        "sleep mail",
        "raise NotImplementedError, 'not implemented' if mail['to'] == 'bug'; exit if mail['to'] == 'odd';",
    ),
    "php": (
        "usleep((int)",
        "if ($mail['to'] === 'bug') throw new Error('not implemented'); if ($mail['to'] === 'odd') strlen([]);",
    ),
    "go": (
        "time.Sleep(time.Duration(mail",
        'if mail.To == "bug" { panic("not implemented") }; if mail.To == "odd" { runtime.Goexit() };',
    ),
    "java": (
        "Thread.sleep((long)",
        """if (mail.to().equals("bug")) throw new AssertionError("not implemented");
        if (mail.to().equals("odd")) throw new StackOverflowError();""",
    ),
}


@functools.cache
def commands_of(library, folder):
    """Prepares a library's programs in `folder`, and returns the command for each role."""
    if library == "redis-rs":
        return {role: [CLIENTS / "rust/target/debug/sentinel", role] for role in ROLES}
    language, edit = VARIANTS[library]
    shutil.copytree(EXAMPLES / language, folder, dirs_exist_ok=True)
    [connection] = folder.glob("[cC]onnection.*")
    if edit:
        replace(connection, *edit)
    [worker], (place, bug) = folder.glob(f"[wW]orker{connection.suffix}"), BUGS[language]
    replace(worker, place, bug + place)
    if language == "go":
        replace(worker, '"runtime/debug"', '"runtime"; "runtime/debug"')
        return build_go(library, folder)
    if language == "java":
        classes = compile_java(folder, JAVA_BUILDS / "example/target/dependency")
        return {role: [*JAVA, "-cp", classes, role.title()] for role in ROLES}
    if language == "node":
        (folder / "node_modules").mkdir()
        (folder / "node_modules/ioredis").symlink_to(CLIENTS / "node_modules/ioredis6")
        (folder / "node_modules/@redis").symlink_to(CLIENTS / "node_modules/redis6/node_modules/@redis")
    interpreter = sys.executable if language == "python" else language
    return {role: [interpreter, connection.with_stem(role)] for role in ROLES}


def replace(file, old, new):
    assert old in file.read_text(), f"{file.name} lacks {old}"
    file.write_text(file.read_text().replace(old, new))


def build_go(library, folder):
    if library == "go-redis":
        # The example gets the version that our package uses.
        environment = os.environ
        for name in ("go.mod", "go.sum"):
            shutil.copy(ROOT / "clients/go" / name, folder)
    else:
        # Debian's packages of Go libraries are sources below /usr/share/gocode.
        environment = os.environ | {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    for role in ROLES:
        files = [f"{role}.go", "connection.go", f"{library}.go"]
        subprocess.run([ROOT / "utils/with-go", "go", "build", *files], cwd=folder, env=environment, check=True)
    return {role: [folder / role] for role in ROLES}


def compile_java(folder, libraries):
    """Returns the class path."""
    classes = f"{folder}:{libraries}/*"
    options = ["-Xlint:deprecation", "-Werror", "-cp", classes, "-d", folder]
    subprocess.run(["javac", *options, *folder.glob("*.java")], check=True)
    return classes
