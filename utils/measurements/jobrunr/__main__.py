"""Compares the Java package with JobRunr on PostgreSQL: empty jobs a second, CPU time per job, and latency.

In each round, threads enqueue the jobs one by one, and then one worker runs them. All rounds of a product share one
JVM, and the first ones only warm it up. CPU time is that of the JVM and of the servers. It needs Maven and PostgreSQL.
"""

import argparse
import contextlib
import os
import statistics
import subprocess
from pathlib import Path

import postgres
import servers

HERE = Path(__file__).resolve().parent
BUILD = Path(servers.ROOT) / "target/jobrunr"
#: The number of nodes, and when each syncs its AOF.
CLUSTERS = {
    "disque, 1 node, fsync before each reply": (1, "always"),
    "disque, 3 replicas, fsync every second": (3, "everysec"),
}


def build() -> None:
    maven = ["mvn", "--quiet", "--batch-mode", "--file"]
    subprocess.run([*maven, f"{servers.ROOT}/clients/java", "install", "-DskipTests", "-pl", ".,core"], check=True)
    subprocess.run([*maven, HERE, "clean", "compile", "dependency:copy-dependencies"], check=True)


def cpu(roots: list[int]) -> float:
    """Returns the seconds that these processes and their children have taken."""
    ticks = 0
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = file.read_text().rpartition(")")[2].split()
            if int(file.parent.name) in roots or int(fields[1]) in roots:
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def measure(title: str, url: str, database: str, pids: list[int], options: argparse.Namespace) -> None:
    """Runs Benchmark.java, which prints a line at the start and at the end of each phase, and then its latencies."""
    java = ["java", "--enable-native-access=ALL-UNNAMED", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    sizes = [options.warm_up + options.rounds, options.jobs, options.concurrency, options.samples]
    command = [*java, "-cp", f"{BUILD}/classes:{BUILD}/dependency/*", "Benchmark", url, database, *map(str, sizes)]
    phases: dict[str, list[list[float]]] = {"enqueue": [], "run": []}
    latencies, began = [], [0.0, 0.0]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        for word, *values in map(str.split, process.stdout or ()):
            now = [cpu([process.pid]), cpu(pids)]
            if word == "begin":
                began = now
            elif word in phases:
                used = [after - before for after, before in zip(now, began, strict=True)]
                seconds = int(values[0]) / 1e9
                phases[word].append([options.jobs / seconds, *(each / options.jobs * 1e6 for each in used)])
            else:
                waits = sorted(int(each) / 1e6 for each in values)
                middle, longest = statistics.median(waits), waits[-1]
                latencies.append(f"  {word}: starts after {middle:.2f} ms, at most {longest:.2f}, of {len(waits)} jobs")
    if process.returncode:
        raise SystemExit(f"the program has failed for {title}")
    print(title)
    for name, rounds in phases.items():
        rate, jvm, server = map(statistics.median, zip(*rounds[options.warm_up :], strict=True))
        print(f"  {name:<8}{rate:>9,.0f} jobs/s {jvm + server:>7,.0f} µs of CPU each, {jvm:,.0f} of them in the JVM")
    print(*latencies, sep="\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", default=servers.RELEASE, help="the folder with disque-server")
    parser.add_argument("--jobs", type=int, default=10_000, help="in each round")
    parser.add_argument("--warm-up", type=int, default=3, help="rounds that do not count")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--concurrency", type=int, default=16, help="of the producers and of the worker")
    parser.add_argument("--samples", type=int, default=200, help="of the wait; JobRunr gets a fiftieth of them")
    options = parser.parse_args()
    build()
    print(f"Medians of {options.rounds} rounds of {options.jobs:,} jobs")
    with postgres.started("shared_buffers=256MB") as server:
        url = server.new_database()
        postmaster = int(Path(url.partition("host=")[2], "data/postmaster.pid").read_text().split()[0])
        database = postgres.jdbc_url(url)
        for title, (count, fsync) in CLUSTERS.items():
            aof = ["--appendonly", "yes", "--appendfsync", fsync]
            with servers.started(*[options.programs] * count, options=aof) as nodes:
                measure(title, f"127.0.0.1:{nodes[0].port}", database, [each.process.pid for each in nodes], options)
        [jar] = BUILD.glob("dependency/jobrunr-*.jar")
        measure(f"{jar.stem}, 1 PostgreSQL, fsync before each commit", "jobrunr", database, [postmaster], options)


if __name__ == "__main__":
    main()
