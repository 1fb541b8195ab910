"""Compares the Laravel driver on one and three nodes with Laravel's Redis driver, with phpredis, on one Valkey server.

  worker      empty jobs per second of one `artisan queue:work`, from a backlog
  dispatch    microseconds for one dispatch, in a process that dispatches many
  first       microseconds for the first dispatch after Laravel has booted, which loads the driver and connects
  batch       microseconds for each job of one `Queue::bulk`, with which `Bus::batch` adds its jobs

Each figure is the median of interleaved rounds, with their range. No server writes to disk. PHP keeps its compiled
code in OPcache's file cache, so that a new process does not compile it, as under PHP-FPM.

Needs a release build, and the Debian packages in tests/clients/php/packages.txt. Without valkey-server, micromamba
installs it from conda-forge. For the newest Laravel, run `tests/clients/unstable utils/measure laravel`.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path

import servers
from peer_servers import find_valkey, running

ROOT = Path(servers.ROOT)
APPLICATION = ROOT / "tests/clients/php"
BASELINE = "Valkey"
# How many new processes each round starts for the first dispatch.
PROCESSES = 11
TIME_DISPATCHES = r"""
    $began = hrtime(true);
    for ($n = 0; $n < {count}; $n++) App\EmptyJob::dispatch();
    return (hrtime(true) - $began) / 1e3 / {count}
"""
TIME_BATCH = r"""
    $jobs = array_map(fn () => new App\EmptyJob(), range(1, {count}));
    $began = hrtime(true);
    Queue::bulk($jobs);
    $each = (hrtime(true) - $began) / 1e3 / {count};
    return Queue::clear('default') === {count} ? $each : throw new Exception('The batch is incomplete')
"""


class Application:
    """The application of the tests, with the package installed by Composer."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.path = shutil.copytree(APPLICATION / "laravel", folder / "laravel")
        shutil.copy(APPLICATION / "evaluate.php", folder)
        (folder / "opcache").mkdir()
        settings = {"COMPOSER_HOME": str(folder), "COMPOSER_ALLOW_SUPERUSER": "1", "COMPOSER_NO_AUDIT": "1"}
        self.run(["composer", "config", "repositories.disque", "path", str(ROOT / "clients/php")], settings)
        self.run(["composer", "require", "--quiet", "--no-interaction", "disque/disque-client"], settings)
        config = self.path / "config/queue.php"
        connection = "'disque' => ['driver' => 'disque', 'url' => env('DISQUE_URL')], 'redis' =>"
        config.write_text(config.read_text().replace("'redis' =>", connection))

    def run(self, words: list[str], settings: dict[str, str], text: str = "") -> str:
        environment = {**os.environ, **settings, "APP_STATE": str(self.folder)}
        return subprocess.check_output(words, cwd=self.path, env=environment, input=text, text=True)

    def php(self, words: list[str], settings: dict[str, str], text: str = "") -> str:
        opcache = ["enable_cli=1", "file_cache_only=1", f"file_cache={self.folder}/opcache", "file_update_protection=0"]
        return self.run(["php", *(f"-dopcache.{option}" for option in opcache), *words], settings, text)

    def evaluate(self, code: str, settings: dict[str, str]) -> str:
        """Runs code in a new process, and returns its result."""
        reply = json.loads(self.php(["producer.php"], settings, json.dumps(code) + "\n"))
        if "error" in reply:
            raise SystemExit(reply["error"])
        return str(reply["result"])

    def measure(self, settings: dict[str, str], jobs: int) -> dict[str, float]:
        """Runs one round. The jobs at both ends of the backlog record when they run."""
        runs = self.folder / "runs"
        runs.write_text("")
        self.evaluate("Job::dispatch('first')", settings)
        firsts = [float(self.evaluate(TIME_DISPATCHES.format(count=1), settings)) for _ in range(PROCESSES)]
        dispatch = float(self.evaluate(TIME_DISPATCHES.format(count=jobs), settings))
        self.evaluate("Job::dispatch('last')", settings)
        self.php(["artisan", "queue:work", "--quiet", "--sleep=0", "--stop-when-empty"], settings)
        began, ended = (json.loads(line)["at"] for line in runs.read_text().splitlines())
        rate = (PROCESSES + jobs + 1) / (ended - began)
        batch = float(self.evaluate(TIME_BATCH.format(count=jobs), settings))
        return {"worker": rate, "dispatch": dispatch, "first": statistics.median(firsts), "batch": batch}


def start_servers(stack: contextlib.ExitStack, programs: Path) -> dict[str, dict[str, str]]:
    """Returns the environment that makes the application use each setup."""
    port = str(servers.free_port())
    stack.enter_context(running([find_valkey(), "--port", port, "--bind", "127.0.0.1", "--save", ""], b"Ready to"))
    setups = {BASELINE: {"QUEUE_CONNECTION": "redis", "REDIS_PORT": port}}
    for name, count in (("disque, one node", 1), ("disque, three nodes", 3)):
        nodes = stack.enter_context(servers.started(*[str(programs)] * count))
        url = "disque://" + ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        setups[name] = {"QUEUE_CONNECTION": "disque", "DISQUE_URL": url}
    return setups


def print_table(results: dict[str, list[dict[str, float]]]) -> None:
    def cell(name: str, figure: str) -> str:
        values = [each[figure] for each in results[name]]
        median = statistics.median(values)
        ratio = median / statistics.median(each[figure] for each in results[BASELINE])
        return f"{ratio:.2f}x {median:,.0f} ({min(values):,.0f}-{max(values):,.0f})"

    row = "{:20}{:>30}{:>24}{:>30}{:>24}".format
    print(row("", "worker, jobs/s", "dispatch, µs", "first dispatch, µs", "batch, µs per job"))
    for name in results:
        print(row(name, *(cell(name, figure) for figure in ("worker", "dispatch", "first", "batch"))))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, default=Path(servers.RELEASE), help="the folder with disque-server")
    parser.add_argument("--rounds", type=int, default=5, help="[5]")
    parser.add_argument("--jobs", type=int, default=5000, help="in each round [5000]")
    options = parser.parse_args()
    if min(options.rounds, options.jobs) < 1:
        parser.error("--rounds and --jobs must be positive")
    programs = options.bin.resolve()
    for program in (programs / "disque-server", find_valkey()):
        subprocess.run([program, "--version"], check=True)

    with contextlib.ExitStack() as stack:
        application = Application(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        versions = "'PHP ' . PHP_VERSION . ', Laravel ' . $app->version() . ', phpredis ' . phpversion('redis')"
        print(application.evaluate(f"return {versions}", {}), flush=True)
        setups = start_servers(stack, programs)
        results: dict[str, list[dict[str, float]]] = {name: [] for name in setups}
        for _ in range(options.rounds):
            for name, settings in setups.items():
                results[name].append(application.measure(settings, options.jobs))
    print_table(results)


if __name__ == "__main__":
    main()
