"""The contract of README.md, as far as the Python applications share it."""

import asyncio
import contextlib
import contextvars
import ctypes
import gc
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import time
import weakref
from concurrent.futures import ThreadPoolExecutor

import disque
import pydantic

APP = json.loads(os.environ["SCENARIO_APP"])
DIRECTORY = pathlib.Path(os.environ["SCENARIO_DIR"])
listeners = []
user = contextvars.ContextVar("user", default="nobody")


def resolve_slowly(host, *arguments, resolve=socket.getaddrinfo, **options):
    if host.endswith(".test"):
        time.sleep(APP["dns_delay"])
        host = "127.0.0.1"
    return resolve(host, *arguments, **options)


if "dns_delay" in APP:
    socket.getaddrinfo = resolve_slowly


class Buffer:
    pass


class Transient(Exception):
    pass


class Permanent(ValueError):
    pass


class Order(pydantic.BaseModel):
    name: str
    steps: str
    if APP.get("has_new_field"):
        added: str = "missing"


def order(name, steps):
    return Order(name=name, steps=steps, **{"added": "new"} if APP.get("has_new_field") else {})


def given(*names):
    return {name: APP[name] for name in names if name in APP}


def task_options(declared):
    options = dict(declared)
    if "backoff" in options:
        options["backoff"] = (options["backoff"],) * 2
    for name in {"retry_on", "give_up_on"} & options.keys():
        options[name] = (globals()[options[name]],)
    return options


def report(word, name, detail="-"):
    with (DIRECTORY / "events.log").open("a") as events:
        events.write(f"{word} {name} {os.getpid()} {detail}\n")


def hold_gil(seconds):
    until = time.monotonic() + seconds
    while (left := until - time.monotonic()) > 0:
        # Functions of a PyDLL keep the GIL. A signal ends the sleep early.
        ctypes.PyDLL(None).usleep(int(left * 1e6))


def waits(name, steps, block):
    """Perform the steps. Yield the seconds of each wait, and whether it ignores a cancellation."""
    for step, _, value in (step.partition(":") for step in steps.split(",")):
        match step:
            case "ok":
                pass
            case "sleep":
                yield float(value), False
            case "hold":
                while not (DIRECTORY / name).exists():
                    yield 0.05, False
            case "release":
                (DIRECTORY / value).touch()
            case "hang":
                while True:
                    yield 60, True
            case "obey":
                while True:
                    disque.current_job().cancellation.check()
                    yield 0.05, False
            case "shell":
                shell = subprocess.Popen(f"sleep {value} & echo $!; wait", shell=True, stdout=subprocess.PIPE)
                report("spawned", name, int(shell.stdout.readline()))
                try:
                    yield from waits(name, "obey", block)
                finally:
                    shell.kill()
            case "background":
                report("spawned", name, int(subprocess.check_output(f"sleep {value} >/dev/null & echo $!", shell=True)))
            case "fork":
                if not (pid := os.fork()):
                    os.execvp("sleep", ["sleep", value])
                report("spawned", name, pid)
            case "log-in":
                report("user", name, user.get())
                user.set(name)
            case "allocate":
                gc.disable()
                weakref.finalize(_buffer := Buffer(), report, "freed", name)
            case "breakpoint":
                breakpoint()
            case "block":
                block(float(value))
            case "hold-gil":
                hold_gil(float(value))
            case "spin":
                re.fullmatch("(a+)+b", "a" * 100)
            case "fail":
                raise Transient("this may pass")
            case "reject":
                raise Permanent("this will not pass")
            case "try-again":
                raise disque.TryAgain(delay=3600) from Transient(value)
            case "give-up":
                raise disque.GiveUp("no use") from Transient(value)
            case "wrap":
                raise Permanent(f"cannot insert {'column, ' * 80}{name}") from Transient(value)
            case "crash":
                os.kill(os.getpid(), signal.SIGKILL)
            case "spawn":
                child = subprocess.Popen(["sleep", value])
                report("spawned", name, child.pid)
                while child.poll() is None:
                    yield 0.05, False
                assert child.returncode == 0, f"the subprocess has ended with {child.returncode}"
            case "orphan":
                subprocess.run(["sh", "-c", "true & exec true"], check=True)
            case "listen":
                listeners.append(socket.create_server(("127.0.0.1", int(value))))
            case _:
                raise ValueError(f"there is no step {step}")


def perform(name, steps):
    for seconds, _ in waits(name, steps, hold_gil):
        time.sleep(seconds)


@contextlib.contextmanager
def reporting(order):
    report("started", order.name, disque.current_job().id)
    yield
    report("done", order.name, getattr(order, "added", "-"))


def run(order: Order):
    with reporting(order):
        perform(order.name, order.steps)


async def run_async(order: Order):
    with reporting(order):
        if order.steps.startswith("to-thread,"):
            return await asyncio.to_thread(perform, order.name, order.steps.removeprefix("to-thread,"))
        for seconds, ignores_cancellation in waits(order.name, order.steps, time.sleep):
            with contextlib.suppress(*[asyncio.CancelledError] if ignores_cancellation else []):
                await asyncio.sleep(seconds)


def on_start(**_):
    report("starting", "worker")
    perform("worker", APP.get("on_start", "ok"))
    report("ready", "worker")


def in_threads(count, call):
    with ThreadPoolExecutor(32) as threads:
        return list(threads.map(lambda _: call(), range(int(count))))


def produce(**commands):
    for line in sys.stdin:
        command, *arguments = line.split()
        try:
            print("ok", "pong" if command == "ping" else commands[command](*arguments), flush=True)
        except Exception as error:
            print("error", repr(error), flush=True)
