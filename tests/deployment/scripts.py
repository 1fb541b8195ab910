#!/usr/bin/env python3
"""Tests the Debian maintainer scripts, the unit's command and the containers' start scripts, with a real server.

Usage: tests/deployment/scripts.py DIRECTORY-WITH-THE-PROGRAMS [TEST...]

Needs root. It runs in private mount, network and PID namespaces, with its own /etc, /usr/share and /var/lib. There is
no systemd, so the unit's sandbox is not applied.
"""

import contextlib
import hashlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
import unittest
from pathlib import Path
from unittest import mock

ROOT = Path(__file__).resolve().parents[2]
ETC, DATA, DISK = Path("/etc/disque"), Path("/var/lib/disque"), Path("/run/large disk")
CONFIG, DROP_INS = ETC / "disque.conf", Path("/etc/systemd/system/disque.service.d")
PACKAGED_CONFIG = Path("/usr/share/disque/disque.conf")
PROGRAMS, UNIT = Path("/run/programs"), Path("/run/packaging/systemd/disque.service")
RUNTIME_DROP_INS = Path("/run/systemd/system/disque.service.d")
SAMPLE = (ROOT / "disque.conf").read_text()
#: The unit's command before 0.7.0.
EARLIER_COMMAND = ["disque-server", CONFIG, "--dir", DATA]
#: A stand-in for systemctl, whose reload runs the last ExecReload of a drop-in.
SYSTEMCTL = f"""
files() {{ cat {UNIT} {DROP_INS}/*.conf {RUNTIME_DROP_INS}/*.conf 2>/dev/null; }}
last() {{ files | sed -n "s/^$1=//p" | tail -n 1; }}
case $1 in
    show) echo $MAIN_PID ;;
    cat) files ;;
    reload)
        command=$(last ExecReload | sed s,/usr/bin/,,) output=$(last StandardError)
        cd {DATA} && setpriv --reuid disque --regid disque --clear-groups sh -c "$command" >/dev/null 2>"${{output#*:}}"
esac
"""


def run(*words):
    return subprocess.run([str(word) for word in words], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def isolate(programs):
    """Replace the directories that the tests change, and make the programs reachable for the user disque."""
    run("ip", "link", "set", "lo", "up")
    for directory in ("/run", "/var/log", "/dev/shm"):
        run("mount", "-t", "tmpfs", "tmpfs", directory)
    PROGRAMS.mkdir()
    run("mount", "--bind", programs, PROGRAMS)
    run("cp", "--archive", "/etc", "/run/etc")
    run("mount", "--bind", "/run/etc", "/etc")
    Path("/etc/systemd/system/disque.service").unlink(missing_ok=True)
    # The checkout may be below /var/lib.
    run("cp", "--recursive", ROOT / "utils/packaging", ROOT / "tests/tls", "/run")
    run("chmod", "--recursive", "a+rX", "/run/packaging")
    run("mount", "-t", "tmpfs", "tmpfs", "/var/lib")
    run("mount", "-t", "tmpfs", "tmpfs", "/usr/share")
    PACKAGED_CONFIG.parent.mkdir()
    PACKAGED_CONFIG.write_text(SAMPLE)
    os.environ["PATH"] = f"{PROGRAMS}:/usr/sbin:/usr/bin:/sbin:/bin"


def script(name, *arguments):
    """Run a maintainer script, and return its messages."""
    command = ["sh", f"/run/packaging/debian/{name}", *arguments]
    return subprocess.run(command, stderr=subprocess.PIPE, text=True, check=True).stderr


@contextlib.contextmanager
def server(command, directory="/", stdin=b""):
    """Run a server as the user disque, and yield what it has printed while starting."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=directory, user="disque", group="disque", extra_groups=[], **pipes) as process:
        try:
            process.stdin.write(stdin)
            process.stdin.close()
            log = ""
            while "ready to accept connections" not in log:
                line = process.stdout.readline().decode()
                assert line, f"the server did not start:\n{log}"
                log += line
            yield log
        finally:
            process.terminate()
            process.stdout.read()


def unit():
    """Run the server with the command, variables and directory that systemd takes from the unit and its drop-ins."""
    files = [UNIT, *sorted(DROP_INS.glob("*.conf"))]
    lines = re.findall(r"^(\w+)=(.*)$", "\n".join(file.read_text() for file in files), re.M)
    variables = dict(pair.split("=", 1) for key, value in lines if key == "Environment" for pair in shlex.split(value))
    _, *arguments = re.sub(r"\$(\w+)", lambda match: variables[match[1]], dict(lines)["ExecStart"]).split()
    return server(["disque-server", *arguments], dict(lines).get("WorkingDirectory", "/"))


def container(*arguments, stdin=b""):
    return server(["sh", "/run/packaging/docker/entrypoint", *arguments], DATA, stdin)


@contextlib.contextmanager
def systemd():
    """Stand in for systemd's commands, with the running server as the unit's process. Yield the file of restarts."""
    directory = Path("/run/systemd/system")
    directory.mkdir(parents=True)
    pid = re.search(r"process_id:(\d+)", run("disque", "INFO", "server"))[1]
    for name, text in [("systemctl", SYSTEMCTL), ("deb-systemd-invoke", f'echo "$@" >>{directory}/restarts')]:
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    try:
        with mock.patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}", MAIN_PID=pid):
            yield directory / "restarts"
    finally:
        shutil.rmtree(directory)


def setting(name):
    return run("disque", "--raw", "CONFIG", "GET", name).partition("\n")[2]


def add_job():
    run("disque", "ADDJOB", "mail", "hello", 0)


def jobs():
    """Count the jobs in the queue mail. An ID can contain "D-" a second time, so only the start of a line counts."""
    reply = run("disque", "--raw", "JSCAN", "BUSYLOOP", "QUEUE", "mail")
    return sum(line.startswith("D-") for line in reply.splitlines())


def await_in_nodes_file(text):
    deadline = time.monotonic() + 60
    while text not in (DATA / "nodes.conf").read_text():
        assert time.monotonic() < deadline, f"nodes.conf lacks {text}"
        time.sleep(0.02)


def permissions():
    return {path: (path.owner(), path.group(), path.stat().st_mode) for path in [ETC, *ETC.rglob("*")]}


class Installed(unittest.TestCase):
    def setUp(self):
        assert PROGRAMS.exists() and os.getpid() == 1, "run this file as a program, so that it has its own directories"
        for directory in (ETC, DATA, DISK, DROP_INS):
            shutil.rmtree(directory, ignore_errors=True)
        script("postinst", "configure", "")
        run("install", "--directory", "--owner", "disque", "--group", "disque", DATA, DISK)

    def configure(self, *lines):
        CONFIG.write_text("\n".join([SAMPLE, "appendonly yes", *lines, ""]))

    def included(self, *lines):
        (ETC / "local.conf").write_text("\n".join(lines))
        return f"include {ETC}/local.conf"


class Package(Installed):
    def write_secrets(self):
        """Write each kind of secret file so that only the server's user can read it. Name it in the configuration."""
        files = {
            "cluster-secret-file": "0123456789abcdef" * 4,
            "aclfile": "user default on nopass ~* +@all\n",
            "tls-key-file": Path("/run/tls/server.key").read_text(),
            "tls-cert-file": Path("/run/tls/server.crt").read_text(),
        }
        for name, text in files.items():
            (ETC / name).write_text(text)
            (ETC / name).chmod(0o400)
            shutil.chown(ETC / name, "disque", "disque")
        self.configure("tls-port 7712", "tls-auth-clients no", *(f"{name} {ETC / name}" for name in files))

    def test_an_upgrade_changes_no_owner_or_mode(self):
        self.write_secrets()
        (ETC / "authority.key").touch(0o640)
        CONFIG.chmod(0o640)
        before = permissions()
        for version in ("0.6.0-1", "0.7.0-1"):
            script("postinst", "configure", version)
            self.assertEqual(permissions(), before)
        with unit():
            self.assertEqual(setting("tls-port"), "7712")

    def test_a_first_installation_leaves_existing_secrets_readable_and_the_configuration_writable(self):
        self.write_secrets()
        script("postinst", "configure", "")
        with unit():
            run("disque", "CONFIG", "SET", "maxclients", 77)
            run("disque", "CONFIG", "REWRITE")
        self.assertIn("maxclients 77", CONFIG.read_text())

    def test_the_configuration_is_created_once_and_removed_only_by_a_purge(self):
        self.assertEqual(CONFIG.read_text(), SAMPLE)
        self.assertEqual(permissions(), {ETC: ("root", "disque", 0o40770), CONFIG: ("root", "disque", 0o100660)})
        CONFIG.write_text("maxclients 77\n")
        script("postrm", "remove")
        script("postinst", "configure", "0.7.0-1")
        self.assertEqual(CONFIG.read_text(), "maxclients 77\n")
        script("postrm", "purge")
        self.assertFalse(ETC.exists())

    def test_an_upgrade_restarts_only_a_server_that_would_keep_its_jobs(self):
        CONFIG.write_text("appendonly no\n")
        with unit(), systemd() as restarts:
            self.assertIn("the server was not restarted", script("postinst", "configure", "0.7.0-1"))
            self.assertFalse(restarts.exists())
        self.configure()
        with unit(), systemd() as restarts:
            add_job()
            self.assertEqual(script("postinst", "configure", "0.7.0-1"), "")
            self.assertEqual(restarts.read_text(), "try-restart disque.service\n")

    def check_refused_upgrade(self, restarts, reason):
        self.assertRegex(script("postinst", "configure", "0.13.0-1"), f"(?s)not restarted.*{reason}.*dpkg-reconfigure")
        self.assertFalse(restarts.exists())
        self.assertEqual(list(RUNTIME_DROP_INS.glob("*")), [])

    def test_an_upgrade_leaves_the_server_running_if_the_new_one_would_not_start(self):
        (ETC / "private").touch(0o600)
        (ETC / "users").write_text("user default on no-such-rule")
        refusals = {
            "maxclinets 5": "maxclinets",
            "rename-command NOSUCH other": "NOSUCH",
            "dir /missing": "cannot use the directory",
            "logfile /missing/log": "cannot open the log file",
            "audit-log /missing/log": "audit-log",
            "unixsocket /missing/socket": "cannot listen on /missing/socket",
            "bind 127.0.0.1 192.0.2.1": "no interface of this machine",
            "tls-port 7712": "tls-cert-file",
            "tls-cluster yes": "tls-cert-file",
            f"requirepass-file {ETC}/private": "requirepass-file.*Permission denied",
            f"cluster-secret-file {ETC}/private": "cluster-secret-file.*Permission denied",
            f"cluster-config-file {CONFIG}": "is corrupted",
            f"aclfile {ETC}/users": f"aclfile {ETC}/users",
        }
        self.configure()
        with unit(), systemd() as restarts:
            for line, reason in refusals.items():
                with self.subTest(line):
                    self.configure(line)
                    self.check_refused_upgrade(restarts, reason)

    def test_an_upgrade_restarts_a_server_with_secrets_and_changes_none_of_its_files(self):
        self.write_secrets()
        with CONFIG.open("a") as config:
            config.write("bind 127.0.0.1 -192.0.2.1\nlogfile /dev/stdout\nhttp-port 8711\nunixsocket socket\n")
        with unit(), systemd() as restarts:
            # The running server would soon store the users of its aclfile by itself.
            run("disque", "CLUSTER", "SAVECONFIG")
            before = {path: path.stat().st_ino for path in DATA.iterdir()}
            self.assertEqual(script("postinst", "configure", "0.13.0-1"), "")
            self.assertTrue(restarts.exists())
            self.assertEqual({path: path.stat().st_ino for path in DATA.iterdir()}, before)

    def test_an_upgrade_knows_the_members_and_users_of_the_node(self):
        self.configure("cluster-auth off")
        with unit(), systemd() as restarts, server(["disque-server", "--port", "7712"], DISK):
            run("disque", "CLUSTER", "MEET", "127.0.0.1", 7712)
            await_in_nodes_file(":7712")
            self.configure("requirepass secret")
            self.check_refused_upgrade(restarts, "cluster-secret")
            run("disque", "ACL", "SETUSER", "default", "resetpass", ">secret")
            await_in_nodes_file(hashlib.sha256(b"secret").hexdigest())
            self.configure()
            self.check_refused_upgrade(restarts, "cluster-secret")
            self.configure(f"cluster-secret {'0123456789abcdef' * 2}")
            self.assertEqual(script("postinst", "configure", "0.13.0-1"), "")
            self.assertTrue(restarts.exists())

    def test_an_upgrade_checks_the_command_that_an_administrator_has_set(self):
        self.configure()
        with unit(), systemd() as restarts:
            DROP_INS.mkdir(parents=True)
            for command, reason in [("disque-server \\\n  --maxclinets 5", "maxclinets"), ("/opt/start", "--check")]:
                (DROP_INS / "override.conf").write_text(f"[Service]\nExecStart=\nExecStart={command}\n")
                self.check_refused_upgrade(restarts, reason)

    def test_the_configuration_chooses_the_directory(self):
        for text, directory in [(SAMPLE, DATA), ("", DATA), (f'dir "{DISK}"', DISK)]:
            CONFIG.write_text(text)
            with self.subTest(directory), unit():
                self.assertEqual(setting("dir"), str(directory))
                self.assertTrue((directory / "nodes.conf").exists())

    def check_upgrade_keeps_jobs(self):
        with server(EARLIER_COMMAND):
            add_job()
        message = script("postinst", "configure", "0.6.0-1")
        with unit():
            self.assertEqual(jobs(), 1)
        return message

    def test_an_upgrade_keeps_the_data_of_a_node_whose_dir_was_overridden(self):
        for line in (f'dir "{DISK}"', "dir /missing", "dir relative", "include"):
            with self.subTest(line):
                self.setUp()
                self.configure(self.included(f"DIR '{DISK}'") if line == "include" else line)
                self.assertIn("the data stays in /var/lib/disque", self.check_upgrade_keeps_jobs())

    def test_an_upgrade_overrides_nothing_if_the_data_is_where_the_configuration_says(self):
        for line in ("", f"dir {DATA}/", "include"):
            with self.subTest(line):
                self.setUp()
                self.configure(self.included("maxclients 77") if line == "include" else line)
                self.assertEqual(self.check_upgrade_keeps_jobs(), "")
                self.assertFalse(DROP_INS.exists())

    def test_an_upgrade_leaves_a_unit_alone_whose_command_was_replaced(self):
        self.configure(f'dir "{DISK}"')
        (DATA / "nodes.conf").touch()
        DROP_INS.mkdir(parents=True)
        (DROP_INS / "override.conf").write_text(f"[Service]\nExecStart=\nExecStart=/usr/bin/disque-server {CONFIG}\n")
        self.assertEqual(script("postinst", "configure", "0.6.0-1"), "")
        self.assertEqual(os.listdir(DROP_INS), ["override.conf"])

    def test_data_that_was_moved_stays_moved_although_a_copy_is_left(self):
        self.configure(f'dir "{DISK}"')
        self.check_upgrade_keeps_jobs()
        run("cp", "--archive", f"{DATA}/.", DISK)
        (DROP_INS / "keep-data-directory.conf").unlink()
        script("postinst", "configure", "0.7.0-1")
        with unit():
            self.assertEqual((setting("dir"), jobs()), (str(DISK), 1))

    def test_a_purge_removes_the_override(self):
        self.configure(f'dir "{DISK}"')
        self.check_upgrade_keeps_jobs()
        script("postrm", "purge")
        self.assertFalse(DROP_INS.exists())


class EntryPoint(Installed):
    LINES = (f'Dir "{DISK}"', "  protected-mode\tno", "unixsocket /dev/shm/own.sock")

    def check(self, *expected):
        self.assertEqual([setting(name) for name in ("dir", "protected-mode", "unixsocket")], list(map(str, expected)))

    def test_defaults_apply_where_the_configuration_is_silent(self):
        CONFIG.write_text('unixsocket ""\n#protected-mode no\n')
        for arguments in ([], [CONFIG]):
            with self.subTest(arguments), container(*arguments):
                self.check(DATA, "yes", "/dev/shm/disque.sock")

    def test_the_sample_configuration_and_options_keep_the_socket_of_the_health_check(self):
        # The sample has `unixsocket ""`. A client needs the permission to write.
        with container(PACKAGED_CONFIG, "--dir", DISK):
            self.check(DISK, "yes", "/dev/shm/disque.sock")
            self.assertEqual(Path("/dev/shm/disque.sock").stat().st_mode & 0o022, 0)

    def test_naming_the_program_skips_the_defaults(self):
        with container("disque-server"):
            self.check(DATA, "yes", "")

    def test_no_default_overrides_the_configuration(self):
        text = "\r\n".join(self.LINES)
        relative = f"dir {ETC}\ninclude 'local.conf'"
        for main in (text.encode(), text.encode("utf-16"), self.included(*self.LINES).encode(), relative.encode()):
            CONFIG.write_bytes(main)
            with self.subTest(main), container(CONFIG):
                self.check(DISK, "no", "/dev/shm/own.sock")
        with self.subTest("standard input"), container("-", stdin=text.encode()):
            self.check(DISK, "no", "/dev/shm/own.sock")

    def test_a_node_whose_included_dir_was_overridden_keeps_its_data(self):
        CONFIG.write_text("\n".join(["appendonly yes", self.included(*self.LINES)]))
        with server(EARLIER_COMMAND):
            add_job()
        with container(CONFIG) as log:
            self.assertEqual(jobs(), 1)
            self.assertIn("a dir in an included file has no effect", log)


class WithoutDefaultUser(Installed):
    LOGIN = ("--user", "operator", "-a", "secret")

    def setUp(self):
        super().setUp()
        self.enterContext(container("--requirepass", "old"))
        run("disque", "-a", "old", "ACL", "SETUSER", "operator", "on", ">secret", "~*", "+@all")
        run("disque", *self.LOGIN, "ACL", "SETUSER", "health", "on", ">secret", "+ping")
        run("disque", *self.LOGIN, "ACL", "SETUSER", "default", "off")

    def execute(self, line, user, password):
        """Run a script of the image below a process 1 of its own. Return the exit code and that process's output."""
        command = ["unshare", "--pid", "--fork", "--mount-proc", "sh", "-c", f"(sh /run/packaging/docker/{line}); exit"]
        variables = os.environ | {"DISQUE_USER": user, "DISQUE_PASSWORD": password}
        done = subprocess.run(command, cwd=DATA, env=variables, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    def test_the_health_check_takes_a_user_and_explains_a_refusal(self):
        line = "healthcheck /dev/shm/disque.sock"
        self.assertEqual(self.execute(line, "health", "secret"), (0, ""))
        code, output = self.execute(line, "", "old")
        self.assertEqual(code, 1)
        self.assertIn("was refused. Set DISQUE_USER", output)
        self.assertEqual(self.execute(line, "health", "")[0], 0, "without a password, any response suffices")

    def test_rejoin_takes_a_user_and_logs_a_refusal_without_ending_the_container(self):
        line = "rejoin 127.0.0.1 >/dev/null 2>&1"
        run("disque", *self.LOGIN, "CLUSTER", "LEAVING", "yes")
        for user, password, error in [("", "old", "WRONGPASS"), ("", "", "NOAUTH"), ("health", "secret", "NOPERM")]:
            code, log = self.execute(line, user, password)
            self.assertEqual(code, 0)
            self.assertRegex(log, f"(?s)stays unready.*{error}.*set DISQUE_USER")
        self.assertEqual(self.execute(line, "operator", "secret"), (0, ""))
        self.assertEqual(run("disque", *self.LOGIN, "CLUSTER", "LEAVING"), "no")


class ChartPod(Installed):
    def pod(self, name, config, seeds=""):
        CONFIG.write_text(config)
        (ETC / "seeds").write_text(seeds)
        (ETC / "last-pod").write_text("disque-2")
        command = ["env", f"POD_NAME={name}", "sh", "/run/packaging/helm/files/start.sh", CONFIG, "--appendonly", "yes"]
        return server(command, DATA)

    def test_a_pod_uses_its_last_valid_configuration(self):
        for config, expected in [("maxclients 77", 77), ("maxclinets 5", 77), ("maxclients 88", 88), ("port x", 88)]:
            with self.subTest(config), self.pod("disque-0", config) as log:
                self.assertEqual((setting("maxclients"), setting("appendonly")), (str(expected), "yes"))
                self.assertEqual("last valid configuration" in log, config != f"maxclients {expected}")

    def test_a_configuration_that_fails_after_it_is_read_does_not_replace_the_last_valid_one(self):
        for config in ("maxclients 77", "tls-port 7712", "requirepass secret"):
            with self.subTest(config), self.pod("disque-0", config, "127.0.0.1:7711"):
                self.assertEqual(setting("maxclients"), "77")

    def test_an_invalid_line_stops_a_new_pod_and_the_last_pod(self):
        for name in ("disque-0", "disque-2"):
            with self.assertRaisesRegex(AssertionError, "maxclinets"), self.pod(name, "maxclinets 5"):
                pass
            with self.pod(name, "maxclients 77"):
                self.assertEqual(setting("maxclients"), "77")

    def test_a_pod_starts_although_it_cannot_write_the_copy(self):
        (DATA / "last-valid.conf.new").symlink_to("/dev/full")
        with self.pod("disque-0", "maxclients 77"):
            self.assertFalse((DATA / "last-valid.conf").exists())

    def test_a_pod_gets_the_seeds(self):
        for seeds in ("", "127.0.0.1:7711 127.0.0.1:7712"):
            with self.pod("disque-0", "", seeds):
                self.assertEqual(setting("cluster-seeds"), seeds)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if os.getpid() != 1:
        namespaces = ["--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, "-B", *sys.argv])
    isolate(Path(sys.argv.pop(1)).resolve())
    unittest.main()
