"""The container image and the Kubernetes manifest with real containers. `run` starts this in private namespaces.

There is no Kubernetes. `Cluster` does for the manifest what the kubelet, the pod network and the Services would do.
"""

import base64
import http.client
import json
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS, BASE, SCRATCH = map(Path, sys.argv[1:])
DOCKERFILE = ROOT / "utils/packaging/docker/Dockerfile"
PODMAN = [
    *["podman", "--storage-driver", "vfs", "--cgroup-manager", "cgroupfs", "--runtime", "runc"],
    *["--root", SCRATCH / "root", "--runroot", SCRATCH / "run", "--tmpdir", SCRATCH / "tmp"],
    *["--events-backend", "none"],
]
OFFLINE = ["--pull=never", "--ulimit", "nofile=4096:4096", "--ulimit", "nproc=1024:1024"]
SECRETS = {"password": "a-password", "cluster-secret": "0123456789abcdef" * 4}


def run(*words, check=True):
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=180)
    assert done.returncode == 0 or not check, f"{done.args}\n{done.stdout}{done.stderr}"
    return done.stdout.strip() if done.returncode == 0 else None


def podman(*words, check=True):
    return run(*PODMAN, *words, check=check)


def disque(host, *words, check=True):
    return run(PROGRAMS / "disque", "-t", 2, "-h", host, "-a", SECRETS["password"], *words, check=check)


def wait_until(what, holds):
    end = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < end, f"waited in vain until {what}"
        time.sleep(0.1)


def status(host, port, path, headers=None):
    connection = http.client.HTTPConnection(host, port, timeout=3)
    try:
        connection.request("GET", path, headers=headers or {})
        return connection.getresponse().status
    except OSError:
        return None
    finally:
        connection.close()


def build():
    stage = SCRATCH / "stage/source/target/dist"
    stage.mkdir(parents=True)
    for program in ["disque-server", "disque", "disque-check-aof"]:
        run("strip", "-o", stage / program, PROGRAMS / program)
    podman("import", BASE, re.findall(r"^FROM (\S+)", DOCKERFILE.read_text(), re.MULTILINE)[-1])
    # The last stage reads nothing else of the checkout, which may hold gigabytes of build output.
    context = SCRATCH / "context"
    shutil.copytree(ROOT / "utils/packaging", context / "utils/packaging")
    last_stage = "FROM " + DOCKERFILE.read_text().rpartition("\nFROM ")[2]
    (context / "Dockerfile").write_text(last_stage)
    options = ["--network", "host", "--format", "docker", "--layers=false", "--tag", "disque"]
    podman("build", *OFFLINE, *options, "--build-context", f"build={SCRATCH / 'stage'}", context)


def start(name, *words):
    password = f"DISQUE_REQUIREPASS={SECRETS['password']}"
    podman("run", "--detach", "--name", name, *OFFLINE, "--network", "host", "--env", password, *words)
    wait_until("it answers", lambda: disque("127.0.0.1", "PING", check=False) == "PONG")
    check = json.loads(podman("inspect", name))[0]["Config"]["Healthcheck"]["Test"]
    podman("exec", name, *check[1:])


def stop(name):
    podman("stop", name)
    assert podman("inspect", "--format", "{{.State.ExitCode}}", name) == "0", "SIGTERM reaches the server"
    podman("rm", name)


def the_image_prints_its_version():
    version = podman("run", "--rm", *OFFLINE, "--network", "host", "disque", "--version")
    assert version == run(PROGRAMS / "disque-server", "--version")


def the_image_takes_options_or_a_file_and_keeps_its_jobs():
    volume = ["--volume", "data:/var/lib/disque"]
    start("options", *volume, "--read-only", "disque", "--appendonly", "yes")
    assert disque("127.0.0.1", "CONFIG", "GET", "protected-mode").split() == ["protected-mode", "yes"]
    job = disque("127.0.0.1", "ADDJOB", "mail", "hello", 0)
    stop("options")
    file = SCRATCH / "disque.conf"
    file.write_text((ROOT / "disque.conf").read_text() + "appendonly yes\nmaxclients 77\ntimeout 1000\n")
    start("file", *volume, "--volume", f"{file}:/etc/disque.conf:ro", "disque", "/etc/disque.conf", "--timeout", 99)
    for name, value in [("maxclients", "77"), ("timeout", "99"), ("protected-mode", "yes")]:
        assert disque("127.0.0.1", "CONFIG", "GET", name).split() == [name, value]
    assert disque("127.0.0.1", "GETJOB", "TIMEOUT", 20000, "FROM", "mail").split() == ["mail", job, "hello"]
    stop("file")


class Cluster:
    """The manifest's StatefulSet. Each pod has a network namespace, and a new address at each start."""

    def __init__(self):
        documents = list(yaml.safe_load_all((ROOT / "utils/packaging/kubernetes/disque.yaml").read_text()))
        self.services = {d["metadata"]["name"]: d["spec"] for d in documents if d["kind"] == "Service"}
        (self.set,) = [d["spec"] for d in documents if d["kind"] == "StatefulSet"]
        (self.container,) = self.set["template"]["spec"]["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        self.volumes = {"configuration": SCRATCH / "configuration"}
        self.volumes["configuration"].mkdir()
        (files,) = [d["data"] for d in documents if d["kind"] == "ConfigMap"]
        for name, text in files.items():
            (self.volumes["configuration"] / name).write_text(text)
        self.pods, self.starts = [], 0
        run("ip", "link", "add", "pods", "type", "bridge")
        run("ip", "address", "add", "192.0.2.1/24", "dev", "pods")
        run("ip", "link", "set", "pods", "up")

    def scale(self, replicas):
        while len(self.pods) > replicas:
            self.pods.pop()
            stop(f"disque-{len(self.pods)}")
        first = len(self.pods)
        self.pods += [self.new_address() for _ in range(first, replicas)]
        for number in range(first, replicas):
            self.start_pod(number)
        wait_until("all pods are ready", lambda: all(self.probe(pod, "readinessProbe") for pod in self.pods))

    def new_address(self):
        self.starts += 1
        address, link = f"192.0.2.{self.starts + 1}", f"pod{self.starts}"
        run("ip", "netns", "add", address)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", address)
        run("ip", "link", "set", link, "master", "pods", "up")
        run("ip", "-n", address, "address", "add", f"{address}/24", "dev", "eth0")
        for device in ["eth0", "lo"]:
            run("ip", "-n", address, "link", "set", device, "up")
        return address

    def start_pod(self, number):
        name, address, container = f"disque-{number}", self.pods[number], self.container
        security = self.set["template"]["spec"]["securityContext"]
        options = ["--network", f"ns:/run/netns/{address}", "--dns", "none"]
        options += ["--user", f"{security['runAsUser']}:{security['runAsGroup']}"]
        options += ["--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges"]
        options += [f"--add-host=disque-{n}.{self.set['serviceName']}:{pod}" for n, pod in enumerate(self.pods)]
        options += [f"--add-host={service}:{self.pods[0]}" for service in self.services]
        environment = {}
        for variable in container["env"]:
            secret = variable["valueFrom"].get("secretKeyRef")
            environment[variable["name"]] = SECRETS[secret["key"]] if secret else address
        options += [f"--env={variable}={value}" for variable, value in environment.items()]
        for mount in container["volumeMounts"]:
            source = self.volumes.get(mount["name"], f"{mount['name']}-{name}")
            options += [f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"]
        options += ["--entrypoint", json.dumps(container["command"])]
        args = [re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], arg) for arg in container["args"]]
        podman("run", "--detach", "--name", name, *OFFLINE, *options, container["image"], *args)
        if "lifecycle" in container:
            podman("exec", name, *container["lifecycle"]["postStart"]["exec"]["command"])

    def probe(self, pod, kind):
        get = self.container[kind]["httpGet"]
        return status(pod, self.ports[get["port"]], get["path"]) == 200

    def wait_until_well(self):
        def is_well():
            report = disque(self.pods[0], "--cluster", "check", check=False) or ""
            return report.startswith(f"All is well: {len(self.pods)} nodes")

        wait_until("the nodes know each other, and no others", is_well)


def the_pods_form_a_cluster_and_serve_http(cluster):
    cluster.scale(cluster.set["replicas"])
    cluster.wait_until_well()
    assert all(cluster.probe(pod, "livenessProbe") for pod in cluster.pods)
    login = {"Authorization": "Basic " + base64.b64encode(f":{SECRETS['password']}".encode()).decode()}
    for service, path in [("disque", "/metrics"), ("disque-clients", "/")]:
        (port,) = [port["port"] for port in cluster.services[service]["ports"] if port["name"] == "http"]
        assert [status(cluster.pods[0], port, path, headers) for headers in [login, {}]] == [200, 401]
    # kubectl port-forward connects to loopback in the pod.
    podman("exec", "disque-0", "bash", "-c", f": </dev/tcp/127.0.0.1/{cluster.ports['http']}")


def a_pod_returns_after_scaling_down_and_up(cluster):
    cluster.scale(4)
    for jobs, is_removed in [(2, False), (4, True)]:
        cluster.wait_until_well()
        node = disque(cluster.pods[3], "CLUSTER", "MYID")
        disque(cluster.pods[3], "ADDJOB", "mail", "hello", 5000)
        podman("exec", "disque-3", "disque", "--cluster", "drain")
        assert not cluster.probe(cluster.pods[3], "readinessProbe")
        disque(cluster.pods[3], "ADDJOB", "mail", "after the drain", 5000)
        cluster.scale(3)
        if is_removed:
            podman("exec", "disque-0", "disque", "--cluster", "remove", node)
        cluster.scale(4)
        cluster.wait_until_well()
        assert (disque(cluster.pods[3], "CLUSTER", "MYID") != node) == is_removed
        assert disque(cluster.pods[3], "QLEN", "mail", "GLOBAL").split()[0] == str(jobs)


def main():
    run("ip", "link", "set", "lo", "up")
    # `ip netns` and podman keep state here.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    cluster, began = Cluster(), time.monotonic()
    for step, *args in [
        [build],
        [the_image_prints_its_version],
        [the_image_takes_options_or_a_file_and_keeps_its_jobs],
        [the_pods_form_a_cluster_and_serve_http, cluster],
        [a_pod_returns_after_scaling_down_and_up, cluster],
    ]:
        try:
            step(*args)
        except AssertionError:
            for name in podman("ps", "--all", "--quiet").split():
                subprocess.run([*PODMAN, "logs", "--tail", "20", name])
            raise
        print(f"ok {step.__name__} (at {time.monotonic() - began:.0f} s)", flush=True)


try:
    main()
finally:
    # Containers have control groups, which outlive the namespaces.
    podman("rm", "--all", "--force", "--time", 0, check=False)
