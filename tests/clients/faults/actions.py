"""The contract of README.md, as far as the Python programs share it."""

import os
import sys
import time

URL = os.environ["FAULTS_URL"]
RETRY = int(os.environ["FAULTS_RETRY"])
IS_PRODUCER = os.environ["FAULTS_ROLE"] == "add"
IS_EMBEDDED = os.environ["FAULTS_ROLE"] == "serve"
TLS_FILES = [os.environ[f"FAULTS_{name}"] for name in ("CA", "CERT", "KEY")] if "FAULTS_CA" in os.environ else []


def report(word, name):
    os.write(1, f"{word} {name}\n".encode())


def produce(add):
    for line in sys.stdin:
        queue, name, action = line.split()
        try:
            add(queue, f"{name} {action}")
        except Exception as error:
            print(repr(error), file=sys.stderr)
            report("failed", name)
        else:
            report("added", name)


def begin(body):
    name, action = body.split()
    report("started", name)
    if action == "fail":
        raise RuntimeError("this job always fails")
    if action == "exit":
        sys.exit(3)
    return name, action


def finish(name, action):
    report("done", name)
    return "x" * 70_000 if action == "big" else None


def hold(name):
    while not os.path.exists(os.path.join(os.environ["FAULTS_DIR"], name)):
        time.sleep(0.02)


def add_in_child(add, name):
    if not (child := os.fork()):
        try:
            add("first", f"{name}.child ok")
        finally:
            os._exit(0)
    os.waitpid(child, 0)


def handle(body, add):
    name, action = begin(body)
    if action == "sleep":
        time.sleep(2)
    if action == "hold":
        hold(name)
    if action == "fork":
        add_in_child(add, name)
    return finish(name, action)
