#!/usr/bin/env python3
r"""Converts between a target's corpus file and a directory with one file per input, which libFuzzer needs.

Each line of a corpus file is one input: its name, a space, and its bytes in double quotes. The bytes are escaped as by
Rust's `escape_ascii`, with \t, \r, \n, \', \", \\ and \xNN. That is also how tests/fuzz_corpus prints a failing input.
The lines are sorted by name.
"""

import argparse
import re
import sys
from pathlib import Path

NAME = r"\w[\w.-]*"
BYTE = r"""(?![\\"])[ -~]|\\[trn'"\\]|\\x[0-9a-fA-F]{2}"""
LINE = re.compile(rf'({NAME}) "((?:{BYTE})*)"', re.ASCII)


def escape(data: bytes) -> str:
    return data.decode("latin-1").encode("unicode_escape").decode().replace('"', r"\"").replace("'", r"\'")


def pack(file: Path, directory: Path) -> None:
    lines = []
    for path in sorted(directory.iterdir()):
        if not re.fullmatch(NAME, path.name, re.ASCII):
            sys.exit(f"{path}: the name of an input must match {NAME}")
        lines.append(f'{path.name} "{escape(path.read_bytes())}"\n')
    file.write_text("".join(lines))


def unpack(file: Path, directory: Path) -> None:
    directory.mkdir(parents=True)
    # A new target has no corpus yet.
    lines = file.read_text().splitlines() if file.exists() else []
    for number, line in enumerate(lines, 1):
        match = LINE.fullmatch(line)
        if not match:
            sys.exit(f'{file}:{number}: expected NAME "ESCAPED BYTES"')
        path = directory / match[1]
        if path.exists():
            sys.exit(f"{file}:{number}: an earlier input is also named {match[1]}")
        path.write_bytes(match[2].encode().decode("unicode_escape").encode("latin-1"))


def main() -> None:
    actions = {"pack": pack, "unpack": unpack}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=actions, help="pack replaces the file; unpack creates the directory")
    parser.add_argument("file", type=Path)
    parser.add_argument("directory", type=Path)
    options = parser.parse_args()
    actions[options.action](options.file, options.directory)


if __name__ == "__main__":
    main()
