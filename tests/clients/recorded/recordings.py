"""Reads and writes the files releases/VERSION/KIND.json, which hold what the packages of a release have stored.

A file maps a case's name to its data, mostly a list of commands in which `<job N>` is the ID of the case's Nth job.
It has only the cases that no earlier release has written in the same way. Recorded files are never edited.
"""

import json
import pathlib
import re

from installations import VERSIONS

FOLDER = pathlib.Path(__file__).with_name("releases")
#: What differs between two runs: keys, trace contexts, UUIDs, times, timeouts, names of processes, tracebacks.
RANDOM = re.compile(
    r"""disque-resend:[\w-]{16} | token\\":\\"[\w-]{16} | 00-\w{32}-\w{16} | \w{8}(-\w{4}){3}-\w{12}
    | \d{4}-\d\d-\d\dT[\d:.]+\+00:00 | \b1\d{9}(\.\d+|\d{3})?\b | host[-:]\w+(:\d+)?
    | gen\d+@ | "[45]\d{3}" | Traceback.*?Error:""",
    re.X,
)


def load(kind):
    """Return the release, the name and the data of each recorded case, oldest first."""
    files = {version: FOLDER / version / f"{kind}.json" for version in VERSIONS}
    return [
        (version, *case)
        for version, file in files.items()
        if file.exists()
        for case in json.loads(file.read_text()).items()
    ]


def save(version, kind, cases):
    def essence(name, data):
        # The order of options and of a set's members means nothing.
        return name, "".join(sorted(RANDOM.sub("", json.dumps(data))))

    known = {essence(name, data) for release, name, data in load(kind) if release != version}
    lines = [
        f"{json.dumps(name)}: {json.dumps(data, ensure_ascii=False)}"
        for name, data in cases.items()
        if essence(name, data) not in known
    ]
    if lines:
        (FOLDER / version).mkdir(parents=True, exist_ok=True)
        (FOLDER / version / f"{kind}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


def replay(node, commands):
    """Send the commands, and return the IDs of the jobs that they have added."""
    ids = []
    for command in commands:
        reply = node.ask(*(re.sub(r"<job (\d+)>", lambda job: ids[int(job[1])], word) for word in command))
        if command[0] == "ADDJOB":
            ids.append((reply[0] if isinstance(reply, list) else reply).decode())
    return ids
