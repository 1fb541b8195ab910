"""Runs an import of three levels on five nodes with the AOF: 10 archives, 100 documents each, and 100 pages each.

The first import finishes, through a kill of the node that owns its callback and a rolling restart. The second is
cancelled when a tenth of its pages are done. The counts of every node are compared with what the driver has done.
Then polls of flat batches are timed. Needs a release build.
"""

import argparse
import itertools
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path

import servers

NODES = 5
OPTIONS = ("--appendonly", "yes")
ARCHIVES = 10
POLLS = 2000
PATIENCE_SECONDS = 300
STATES = ("open", "succeeded", "failed", "cancelled", "unknown")


def progress(node: servers.Node, callback: bytes) -> dict[str, int] | None:
    """Returns the counts of the descendants, or None if the answer may be incomplete."""
    reply = node.call("SHOW", callback, "GLOBAL", "BRIEF")
    fields = dict(zip(reply[::2], reply[1::2], strict=True))
    return None if fields[b"silent"] else {state: fields[f"descendants-{state}".encode()] for state in STATES}


def longest_iteration_ms(nodes: list[servers.Node]) -> float:
    """The CPU time of the longest event loop iteration since the last call."""
    return max(int(node.call("DEBUG", "LOOP-CPU")) for node in nodes) / 1000


@dataclass
class Import:
    nodes: list[servers.Node]
    report: bytes = b""
    # The parts of each callback, and the descendants that have ended.
    parts: dict[bytes, list[bytes]] = field(default_factory=dict)
    member_of: dict[bytes, bytes] = field(default_factory=dict)
    done: set[bytes] = field(default_factory=set)

    def running(self) -> list[servers.Node]:
        return [node for node in self.nodes if node.process.poll() is None]

    def begin(self, width: int) -> None:
        nodes = itertools.cycle(self.nodes)
        archives = self.nodes[0].add_jobs("archive", ARCHIVES)
        self.report = self.nodes[0].call("ADDJOB", "report", "x", 0, "KEEP", "1h", *after(archives))
        self.parts[self.report] = archives
        for archive in archives:
            for document in self.split(next(nodes), archive, "document", width):
                self.split(next(nodes), document, "page", width)

    def split(self, node: servers.Node, job: bytes, queue: str, width: int) -> list[bytes]:
        parts = node.add_jobs(queue, width, "RETRY", 10)
        merge = node.call("ACKJOB", job, "THEN", "ADDJOB", "merge", "x", 0, "RETRY", 10, *after(parts))
        self.parts[merge], self.member_of[merge] = parts, job
        return parts

    def total(self) -> int:
        return sum(map(len, self.parts.values()))

    def work(self, share: float) -> None:
        """Runs pages and their callbacks until this share of the descendants has ended."""
        deadline, goal = time.monotonic() + PATIENCE_SECONDS, share * self.total()
        for node in itertools.cycle(self.running()):
            if len(self.done) >= goal:
                return
            if time.monotonic() > deadline:
                raise SystemExit(f"the import is stuck at {len(self.done)} jobs")
            rows = node.call("GETJOB", "TIMEOUT", 50, "COUNT", 500, "FROM", "report", "merge", "page") or []
            jobs = [job for _, job, _ in rows]
            if not all(self.done.issuperset(self.parts.get(job, ())) for job in jobs):
                raise SystemExit("a callback came before its parts had ended")
            node.acknowledge(jobs)
            self.done.update(self.member_of.get(job, job) for job in jobs if job != self.report)

    def check(self, event: str, rest: str = "open") -> None:
        expected = dict.fromkeys(STATES, 0) | {"succeeded": len(self.done), rest: self.total() - len(self.done)}
        began = time.monotonic()
        for node in self.running():
            while (found := progress(node, self.report)) is None and time.monotonic() < began + PATIENCE_SECONDS:
                time.sleep(0.1)
            if found != expected:
                raise SystemExit(f"{event}: a node counts {found} instead of {expected}")
        seconds, iteration = time.monotonic() - began, longest_iteration_ms(self.running())
        print(f"| {event} | {len(self.done):,} | {seconds:.2f} | {iteration:.0f} |", flush=True)


def after(members: list[bytes]) -> list[bytes | str | int]:
    return ["AFTER", len(members), *members, "IFSUCCEEDED"]


def finish_through_faults(nodes: list[servers.Node], programs: Path, width: int) -> None:
    run = Import(nodes)
    run.begin(width)
    run.check("split")
    run.work(0.2)
    run.check("a fifth done")
    nodes[0].kill()
    run.work(0.4)
    run.check("one node killed")
    nodes[0].start(programs)
    for number, node in enumerate(nodes):
        node.process.terminate()
        node.process.wait()
        node.start(programs)
        wait = [str(programs / "disque"), "-p", str(node.port), "--cluster", "wait"]
        subprocess.run(wait, check=True, capture_output=True, timeout=PATIENCE_SECONDS)
        run.work(0.5 + number / 10)
        run.check(f"node {number + 1} restarted")
    run.work(1)
    run.check("finished")
    nodes[0].acknowledge([run.report])
    servers.wait_for_jobs(nodes, 0)
    run.check("after the callback")


def cancel(nodes: list[servers.Node], width: int) -> None:
    run = Import(nodes)
    run.begin(width)
    run.work(0.1)
    began = time.monotonic()
    count = nodes[-1].call("CANCEL", "BATCH", run.report)
    seconds = time.monotonic() - began
    servers.wait_for_jobs(nodes, 0)
    run.check(f"{count:,} jobs cancelled in {seconds:.1f} s", rest="cancelled")


def time_polls(nodes: list[servers.Node], members: int) -> None:
    callback = nodes[0].call("ADDJOB", "report", "x", 0, *after(nodes[1].add_jobs("page", members)))
    servers.wait_for(lambda: progress(nodes[-1], callback) is not None, PATIENCE_SECONDS)
    cpu = servers.cpu(nodes)
    for _ in range(POLLS):
        progress(nodes[-1], callback)
    cost = (servers.cpu(nodes) - cpu) / POLLS
    print(f"| {members:,} | {1e6 * cost:.0f} | {longest_iteration_ms(nodes):.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure batches", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", type=Path, default=Path(servers.RELEASE), help="the folder of the programs")
    parser.add_argument("--width", type=int, default=100, help="the parts of an archive or document [100]")
    options = parser.parse_args()
    with servers.started(*[options.bin] * NODES, options=OPTIONS) as nodes:
        servers.join(nodes)
        longest_iteration_ms(nodes)
        print("| Event | Jobs done | Seconds until all nodes have counted | Longest iteration, ms |")
        print("| --- | --: | --: | --: |")
        finish_through_faults(nodes, options.bin, options.width)
        cancel(nodes, options.width)
        print("\n| Members | CPU of a poll, µs | Longest iteration, ms |\n| --: | --: | --: |")
        for members in (100, ARCHIVES * options.width**2):
            time_polls(nodes, members)


if __name__ == "__main__":
    main()
