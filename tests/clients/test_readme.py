"""Follows the README from its first block to its last, in one shell, with the ports that it names.

It needs redis-cli, our Python package, and a network namespace of its own. The programs are already built and the
package is installed, so stand-ins replace `cargo`, `pip` and the virtual environment.
"""

import os
import pathlib
import re
import signal
import socket
import subprocess
import sys

import pytest
from installations import PAGES

README = PAGES / "README.md"
PROGRAMS = pathlib.Path(os.environ["DISQUE_SERVER"]).resolve().parent
JOB_ID = re.compile(r"D-[0-9a-f]{8}-[A-Za-z0-9+/]{24}-[0-9a-f]{4}")
END = "--- end of output ---"

PRELUDE = """
set -e
mkdir -p target disque-venv/bin clients/python && ln -s "$PROGRAMS" target/debug && touch disque-venv/bin/activate
# The server gets a terminal of its own, and the README tells the reader to wait until it is ready.
cargo() {
    [ "$*" != "build -q" ] || return 0
    [ "$*" = run ]
    target/debug/disque-server >server.log 2>&1 &
    until grep -qs "ready to accept" server.log; do kill -0 $!; sleep 0.02; done
}
python3() { [ "$1 $2" = "-m venv" ]; }
pip() { [ "$*" = "install redis ./clients/python" ]; }
# Prints replies as on a terminal.
export FAKETTY=1
# A reader stops the worker when it has printed a line.
disque-worker() {
    PYTHONUNBUFFERED=1 command disque-worker "$@" >worker.log &
    until read -r 2>/dev/null <worker.log; do kill -0 $!; sleep 0.02; done
    cat worker.log
}
"""


def steps():
    """Yield each shell command, with the output that the README shows for it, or None."""
    for kind, name, text in re.findall(r"^```(\S+) ?(.*?)\n(.*?)^```$", README.read_text(), re.M | re.S):
        if kind == "console":
            for exchange in re.split(r"^\$ ", text, flags=re.M)[1:]:
                yield tuple(exchange.split("\n", 1))
        elif kind == "python":
            yield f"{f'cat >{name}' if name else 'python'} <<'EOF'\n{text}EOF", None
        else:
            assert kind == "sh", f"a block in {kind} is not run"
            yield text, None


def follow(shell):
    ids = {}
    for command, shown in steps():
        typed = JOB_ID.sub(lambda found: ids[found[0]], command)
        shell.stdin.write(f"{{ {typed}\n}} </dev/null\necho '{END}'\n")
        shell.stdin.flush()
        printed = ""
        while (line := shell.stdout.readline()) != f"{END}\n":
            assert line, f"`{command}` failed"
            printed += line
        if shown is not None:
            for id_shown, id_printed in zip(JOB_ID.findall(shown), JOB_ID.findall(printed), strict=False):
                ids.setdefault(id_shown, id_printed)
            expected = JOB_ID.sub(lambda found: ids.get(found[0], found[0]), shown)
            pattern = ".*".join(map(re.escape, expected.split("...\n")))
            assert re.fullmatch(pattern, printed, re.S), f"`{command}` printed {printed!r}"
    assert ids, "the README shows jobs"


def test_readme_works_from_its_first_block_to_its_last(cleanup, tmp_path):
    if [name for _, name in socket.if_nameindex() if name.startswith(("e", "w"))]:
        pytest.skip("it needs a network namespace of its own")
    path = os.pathsep.join([str(pathlib.Path(sys.executable).parent), os.environ["PATH"]])
    home = {"cwd": tmp_path, "env": {"PATH": path, "HOME": tmp_path, "TMPDIR": tmp_path, "PROGRAMS": PROGRAMS}}
    shell = subprocess.Popen(
        ["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True, **home
    )
    cleanup.callback(shell.wait)
    cleanup.callback(os.killpg, shell.pid, signal.SIGKILL)
    shell.stdin.write(PRELUDE)
    follow(shell)
