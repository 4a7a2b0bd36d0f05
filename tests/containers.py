"""Imitations of `docker` and `kubectl`, as far as the manual uses them.

A container is a `Machine` that runs the entry point of node/Containerfile with the programs of this
build. Each new container gets another address. A command or a setting that is not imitated fails.
"""

import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import yaml
from machines import Machine
from processes import PATIENCE_S, wait_until

import support


def image_step(word):
    """The arguments of this step of the Containerfile."""
    text = (support.ROOT / "node/Containerfile").read_text().replace("\\\n", " ")
    (found,) = re.findall(rf"^{word} (.*)$", text, re.MULTILINE)
    return found


class RefusedError(Exception):
    """The command ends with status 1."""


class Container:
    """`mounts` maps paths in the container to directories outside."""

    def __init__(self, machine, variables, mounts, arguments):
        self.machine = machine
        machine.shell("mount -t tmpfs none /run; mount -t tmpfs none /var/lib")
        for inside, outside in mounts.items():
            outside.mkdir(exist_ok=True)
            machine.shell(f"mkdir -p {inside}; mount --bind {outside} {inside}")
        own = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "HOME": "/var/lib/dkv"}
        own |= {"DKV_NODE": os.environ.get("DKV_NODE", "")}
        own |= dict(pair.split("=") for pair in image_step("ENV").split()) | variables
        self._env = ["env", "-i", *(f"{name}={value}" for name, value in own.items())]
        command = [*machine.enter, *self._env, *json.loads(image_step("ENTRYPOINT")), *arguments]
        with (machine.directory / "log").open("w") as log:
            self._process = subprocess.Popen(command, stderr=log)

    def run(self, *command):
        return self.machine.run(*self._env, *command)

    def log(self):
        return (self.machine.directory / "log").read_text()

    def await_that(self, condition):
        def holds():
            assert self._process.poll() is None, self.log()
            return condition()

        wait_until(holds, self.log)

    def stop(self):
        self._process.send_signal(getattr(signal, image_step("STOPSIGNAL")))
        assert self._process.wait(PATIENCE_S) == 0, self.log()

    def close(self):
        self._process.kill()
        self._process.wait()


class Network(contextlib.ExitStack):
    """Containers that know each other's names, and a machine `outside` that knows them too."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.containers = {}
        self.addresses = {}
        self.losing_data = None  # the container that gets an empty volume at its next start
        self._numbers = itertools.count(1)
        self._switch = self.enter_context(Machine(directory / "switch"))
        self.outside, _ = self._new_machine()

    def _new_machine(self):
        number = next(self._numbers)
        machine = self.enter_context(Machine(self.directory / f"machine-{number}", self._switch))
        machine.connect(f"10.9.0.{number}")
        return machine, f"10.9.0.{number}"

    def _publish(self):
        for machine in (self.outside, *(one.machine for one in self.containers.values())):
            machine.set_hosts(self.addresses)

    def kill(self, name):
        """Ends a container and its name, as if its machine had failed."""
        container = self.containers.pop(name)
        container.close()
        container.machine.shell("ip address flush dev eth0")
        del self.addresses[name]
        self._publish()

    def start(self, name, variables, mounts, arguments=()):
        """Starts a container, instead of a former one. At first its name does not resolve."""
        if name in self.containers:
            self.containers[name].stop()
            self.kill(name)
        if name == self.losing_data:
            shutil.rmtree(mounts[image_step("VOLUME")])
        machine, address = self._new_machine()
        self.containers[name] = container = Container(machine, variables, mounts, arguments)
        self.callback(container.close)
        container.await_that(container.log)
        self.addresses[name] = address
        self._publish()

    def execute(self, name, command):
        done = self.containers[name].run(*command)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"

    def copy(self, name, files):
        """A directory with copies of these files."""
        (self.directory / name).mkdir(exist_ok=True)
        for file in files:
            shutil.copy(self.directory / file, self.directory / name)
        return self.directory / name


class Docker:
    def __init__(self, network):
        self.network = network
        self.image = None
        self.published = []

    def __call__(self, *words):
        match words:
            case ["build", "-f", "node/Containerfile", "-t", image, "."]:
                self.image = image
            case ["run", "-d", *rest]:
                self._run(rest)
            case ["compose", "exec", name, *command]:
                self.network.execute(name, command)
            case ["compose", "up", "--wait" | "--detach" as mode]:
                self._up(None, mode)
            case ["compose", "up", "--wait", "--force-recreate", name]:
                self._up(name, "--wait")
            case _:
                raise NotImplementedError(words)

    def _run(self, words):
        mounts = {}
        while words[0] != self.image:
            option, value, *words = words
            if option == "-p":
                self.published.append(value.split(":"))
            else:
                assert option == "-v"
                volume, inside = value.split(":")
                mounts[inside] = self.network.directory / f"volume-{volume}"
        self.network.start("single", {}, mounts, words[1:])

    def _up(self, recreated, mode):
        directory = self.network.directory
        known = dict(line.split("=") for line in (directory / ".env").read_text().split())
        text = (directory / "compose.yaml").read_text()
        file = yaml.safe_load(re.sub(r"\$\{(\w+):\?.*?\}", lambda m: f'"{known[m[1]]}"', text))
        services = {
            name: service
            for name, service in file["services"].items()
            if service.get("profiles") in (None, [known.get("COMPOSE_PROFILES")])
        }
        for name, service in services.items():
            if name == recreated or name not in self.network.containers:
                self._start(name, service, file)
        if mode == "--wait":
            for name in [recreated] if recreated else services:
                self._await_health(name, *services[name]["healthcheck"]["test"])

    def _start(self, name, service, file):
        imitated = {"image", "profiles", "environment", "volumes", "secrets", "healthcheck"}
        assert set(service) <= imitated | {"restart", "stop_grace_period"}
        assert service["image"] == self.image
        files = [Path(file["secrets"][secret]["file"]) for secret in service["secrets"]]
        assert [path.name for path in files] == service["secrets"]
        mounts = {"/run/secrets": self.network.copy(f"secrets-{name}", files)}
        # Compose leaves the owner and the mode of secrets as they are.
        assert all(path.stat().st_mode & 0o004 for path in mounts["/run/secrets"].iterdir())
        for volume, inside in (entry.split(":") for entry in service["volumes"]):
            assert volume in file["volumes"]
            mounts[inside] = self.network.directory / f"volume-{volume}"
        self.network.start(name, service["environment"], mounts)

    def _await_health(self, name, kind, *command):
        assert kind == "CMD"
        container = self.network.containers[name]
        container.await_that(lambda: container.run(*command).returncode == 0)


class Kubectl:
    def __init__(self, network):
        self.network = network
        self.secrets, self.maps = {}, {}
        self.pods = []

    def __call__(self, *words):
        match words:
            case ["create", "secret", "generic", name, *options]:
                files = [option.removeprefix("--from-file=") for option in options]
                self.secrets[name] = self.network.copy(f"secret-{name}", files)
            case ["create", "configmap", name, option]:
                self.maps[name] = dict([option.removeprefix("--from-literal=").split("=")])
            case ["apply", "-f", file]:
                self._apply((self.network.directory / file).read_text())
            case ["scale", "statefulset/dkv", option]:
                self._scale(int(option.removeprefix("--replicas=")))
            case ["get", "pods", "-l", "app=dkv", "-o", "jsonpath={.items[*].metadata.name}"]:
                return " ".join(self.pods)
            case ["create", "--raw", path, "-f", "-", text]:
                self._evict(path, json.loads(text))
            case ["wait", "pdb/dkv", "--for=condition=DisruptionAllowed", "--timeout=1h"]:
                for pod in self.pods:
                    self._await_probes(pod)
            case ["exec", pod, "--", *command]:
                self.network.execute(self.host(pod), command)
            case _:
                raise NotImplementedError(words)
        return None

    def _evict(self, path, eviction):
        pod = eviction["metadata"]["name"]
        assert path == f"/api/v1/namespaces/default/pods/{pod}/eviction"
        assert (eviction["apiVersion"], eviction["kind"]) == ("policy/v1", "Eviction")
        others = (self.host(other) for other in self.pods if other != pod)
        if not all(self._passes(host, "readinessProbe") for host in others):
            raise RefusedError
        self.start(pod)

    def _apply(self, text):
        every = yaml.safe_load_all(text)
        objects = {one["kind"]: one for one in every if one["metadata"]["name"] == "dkv"}
        service, self.spec = objects["Service"], objects["StatefulSet"]["spec"]
        labels = self.spec["template"]["metadata"]["labels"]
        budget = objects["PodDisruptionBudget"]
        assert budget["spec"] == {"maxUnavailable": 1, "selector": {"matchLabels": labels}}
        assert self.spec["updateStrategy"] == {"type": "OnDelete"}
        # Only with these do all pods start at once, and have names before they are ready.
        assert self.spec["podManagementPolicy"] == "Parallel"
        assert self.spec["serviceName"] == service["metadata"]["name"]
        needed = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": labels}
        assert service["spec"] | needed == service["spec"]
        (self.container,) = self.spec["template"]["spec"]["containers"]
        assert not {"command", "args", "envFrom", "lifecycle"} & set(self.container)
        self._scale(self.spec["replicas"])

    def _scale(self, replicas):
        for number in range(len(self.pods), replicas):
            self.pods.append(f"dkv-{number}")
            self.start(self.pods[-1])

    def host(self, pod):
        return f"{pod}.{self.spec['serviceName']}.default.svc"

    def _variables(self, pod):
        fields, found = {"metadata.name": pod, "metadata.namespace": "default"}, {}
        for entry in self.container["env"]:
            match entry:
                case {"value": text}:
                    value = re.sub(r"\$\((\w+)\)", lambda m: found[m[1]], text)
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = fields[path]
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.maps[name][key]
                case _:
                    raise NotImplementedError(entry)
            found[entry["name"]] = value
        return found

    def start(self, pod):
        volumes = {
            volume["name"]: self.network.directory / f"empty-{volume['name']}-{pod}"
            if "emptyDir" in volume
            else self.secrets[volume["secret"]["secretName"]]
            for volume in self.spec["template"]["spec"]["volumes"]
        }
        for name in (claim["metadata"]["name"] for claim in self.spec["volumeClaimTemplates"]):
            volumes[name] = self.network.directory / f"claim-{name}-{pod}"
        mounts = {one["mountPath"]: volumes[one["name"]] for one in self.container["volumeMounts"]}
        self.network.start(self.host(pod), self._variables(pod), mounts)

    def _passes(self, host, probe):
        """Like the kubelet, asks the pod's address, and checks and shows no certificate."""
        if host not in self.network.containers:
            return False
        get = self.container[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        url = f"{get['scheme']}://{self.network.addresses[host]}:{ports[get['port']]}{get['path']}"
        done = self.network.outside.run("curl", "--fail", "--insecure", "--noproxy", "*", url)
        return done.returncode == 0

    def _await_probes(self, pod):
        host, probes = self.host(pod), ("startupProbe", "readinessProbe", "livenessProbe")
        container = self.network.containers[host]
        container.await_that(lambda: all(self._passes(host, probe) for probe in probes))
