"""Scenarios of a developer who runs the worker in a terminal: debuggers, job control and the command line."""

import contextlib
import json
import os
import shlex
import signal

from processes import free_port, wait_until
from stage import is_running, process_status, scenario
from test_supervision import FOREVER, get

CTRL_C, CTRL_Z = "\x03", "\x1a"


class Terminal:
    """An interactive shell on a pseudo-terminal, in which the worker has been started."""

    def __init__(self, stage, *words):
        self._master, slave = os.openpty()
        for descriptor in (self._master, slave):
            stage.callback(os.close, descriptor)
        os.set_blocking(self._master, False)
        self._log = stage.directory / "terminal.log"
        stage.callback(self._read)
        self.type(shlex.join(map(str, words or stage.kind.worker)) + "\n")
        # The first terminal that the leader of a session opens becomes its controlling terminal.
        shell = f"HISTFILE= TERM=dumb exec bash --norc --noediting -i <>{os.ttyname(slave)} >&0 2>&0"
        stage.worker(command=["sh", "-c", shell])

    def type(self, text):
        os.write(self._master, text.encode())

    def expect(self, text, count=1):
        wait_until(lambda: self._read().count(text) >= count, f"the terminal shows {text!r}")

    def _read(self):
        with self._log.open("ab") as log, contextlib.suppress(BlockingIOError):
            log.write(os.read(self._master, 65_536))
        return self._log.read_text(errors="replace")


@scenario("python")
def test_breakpoint_in_task(stage):
    """The debugger reads the terminal, and the task goes on afterwards."""
    stage.start({"mail": {}, "report": {}})
    terminal = Terminal(stage)
    report, mail = stage.begin("report", "hold"), stage.begin("mail", "breakpoint")
    terminal.expect("(Pdb)")
    terminal.type("p name.upper()\n")
    terminal.expect(mail.name.upper())
    terminal.type("continue\n")
    stage.finish_once(mail, report)


def start_video(stage):
    """Return the IDs of a worker process and of its task's subprocess."""
    spawned = stage.wait("spawned", stage.enqueue("video", f"spawn:{FOREVER}"))
    return spawned.pid, int(spawned.detail)


def suspend(terminal, pids, count=1):
    terminal.type(CTRL_Z)
    terminal.expect("Stopped", count)
    wait_until(lambda: all(process_status(pid)[1] == "T" for pid in pids), "all processes are suspended")


@scenario("supervisor")
def test_ctrl_z(stage):
    """Ctrl-Z suspends the worker processes and their subprocesses, and `fg` resumes them with their jobs."""
    stage.start({"video": {}, "report": {}}, grace=0)
    terminal = Terminal(stage)
    report, pids = stage.begin("report", "hold"), start_video(stage)
    for count in (1, 2):
        suspend(terminal, pids, count)
        terminal.type("fg\n")
        assert stage.probe() in pids, "the process was replaced"
        wait_until(lambda: process_status(pids[1])[1] == "S", "the subprocess is resumed")
    stage.finish_once(report)
    terminal.type(CTRL_C)
    wait_until(lambda: not any(map(is_running, pids)), "no process is left")


@scenario("supervisor")
def test_killed_while_suspended(stage):
    """`kill -9` after Ctrl-Z leaves no suspended process behind, and the job returns."""
    stage.start({"video": {}}, grace=0)
    terminal = Terminal(stage)
    suspend(terminal, pids := start_video(stage))
    terminal.type("kill -9 %1\n")
    wait_until(lambda: not any(map(is_running, pids)), "no process is left")
    assert stage.nodes[0].ask("QLEN", "video") == 1


@scenario("supervisor")
def test_killed_while_blocked(stage):
    """The worker's process group is killed while a task blocks its process for ever. That process ends too."""
    stage.start({"video": {}, "loop": {}}, grace=1)
    worker = stage.worker()
    pids = start_video(stage)
    stage.begin("loop", "block:600")
    os.killpg(worker.pid, signal.SIGKILL)
    wait_until(lambda: not any(map(is_running, pids)), "no process is left")


@scenario("inspector")
def test_node_inspect(stage):
    """The port of `node --inspect` leads to the worker process, also to the one that follows a crash."""
    stage.start({})
    node, *arguments = stage.kind.worker
    Terminal(stage, node, f"--inspect=127.0.0.1:{(port := free_port())}", *arguments)
    for count in (1, 2):
        stage.wait("ready", "worker", count)
        [target] = json.loads(get(port, "/json/list")[1])
        assert target["url"].endswith("/child.js"), f"the debugger gets {target['url']}"
        os.kill(stage.probe(), signal.SIGKILL)


@scenario("standalone")
def test_path_of_file(stage):
    """The command takes the application's file, by its name or by a path with the worker's name."""
    stage.start({})
    *command, application = stage.kind.worker
    file = application.replace(":worker", ".py")
    for argument in (file, f"../programs/{file}:worker"):
        worker = stage.worker(command=[*command, argument])
        stage.probe()
        stage.stop(worker)
