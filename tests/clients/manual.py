"""Runs the examples of the manual as they stand, against a server on another port.

A language whose programs or libraries are not installed is skipped.
"""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

HERE = pathlib.Path(__file__).parent
SOURCE = pathlib.Path(os.environ.get("DISQUE_PAGES", HERE.parent.parent))
PAGES = ["docs/guides/clients.md"]
SECONDS = 100


def examples(page, language):
    text = (SOURCE / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.M | re.S)


def run(command, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS, **options)
    return result.returncode, result.stdout, result.stdout + result.stderr


def prepare_java():
    os.environ["CLASSPATH"] = str(HERE / ".venv/java/example/target/dependency/*")


# Per language: the name of the file, the program, what must succeed for it to be tried, what is to be done before.
LANGUAGES = {
    "python": ("example.py", [sys.executable, "example.py"], [], None),
    "java": ("Example.java", ["java", "Example.java"], [["java", "-version"]], prepare_java),
}


def missing(needs):
    for command in needs:
        if shutil.which(command[0]) is None:
            return f"there is no {command[0]}"
        if run(command)[0] != 0:
            return f"{' '.join(command)} fails"
    return None


def check(page, language, code):
    file, command, needs, prepare = LANGUAGES[language]
    claim = f"{page}: the example in {language} runs"
    assert "7711" in code, "the example names the port"
    if why := missing(needs):
        print(f"skip {claim}: {why}")
        return
    with tempfile.TemporaryDirectory() as path:
        directory = pathlib.Path(path)
        (directory / file).write_text(code.replace("7711", os.environ["DISQUE_PORT"]))
        if prepare:
            prepare()
        status, stdout, said = run(command, cwd=directory)
    if status == 0 and "emails" in stdout and "welcome" in stdout:
        print(f"ok {claim}")
    else:
        print(f"not ok {claim}: {said!r}")


for page in PAGES:
    for language in LANGUAGES:
        found = examples(page, language)
        if page.startswith("docs"):
            assert len(found) == 1, f"{page} has one example in {language}"
        for code in found:
            check(page, language, code)
