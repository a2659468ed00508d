"""Starts clusters and kube-apiserver for the Python scripts in this directory."""

import base64
import contextlib
import json
import os
import random
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
WAIT_TIMEOUT_S = 180
CALL_TIMEOUT_S = 30
# These are below the ephemeral ports, so that no outgoing connection takes the port of a process that is starting.
# They are also below the gRPC ports of SeaweedFS, which begin at 18080.
PORTS = range(12000, 18000)


class Failure(Exception):
    """A program did not behave as expected."""


def expect(actual: object, expected: object, what: str) -> None:
    if actual != expected:
        raise Failure(f"{what}: expected {expected!r}, found {actual!r}")


def wait[T](what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first true result of `condition`. A server that does not respond yet counts as false."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            if result := condition():
                return result
        time.sleep(0.3)
    raise Failure(f"timed out after {WAIT_TIMEOUT_S} s waiting until {what}")


def program(name: str, directories: str | None = None) -> str:
    if path := shutil.which(name, path=directories):
        return path
    raise Failure(f"{name} is not installed; see --help")


def run(*command: str | Path, env: Mapping[str, str] | None = None) -> str:
    result = subprocess.run(command, env={**os.environ, **(env or {})}, capture_output=True, text=True, check=True)
    return result.stdout.strip()


def call(port: int, path: str, request: object = None) -> Any:
    """Sends a GET request, or a POST request with a JSON body, and returns the JSON response."""
    body = None if request is None else json.dumps(request).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", body, CALL_TIMEOUT_S) as response:
        return json.load(response)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Run(contextlib.ExitStack):
    """The processes and files of one case. All processes end with it."""

    def __init__(self, logs: Path, server: Path) -> None:
        super().__init__()
        self.server = server
        self.logs = logs
        self.logs.mkdir(parents=True, exist_ok=True)
        self.scratch = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.scratch.chmod(0o755)
        self.free_ports = iter(random.sample(PORTS, len(PORTS)))
        self.peer_urls: dict[int, str] = {}
        self.members: dict[int, subprocess.Popen[bytes]] = {}

    def port(self) -> int:
        for port in self.free_ports:
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.bind(("127.0.0.1", port))
                return port
        raise Failure(f"no port from {PORTS.start} to {PORTS.stop} is free")

    def start(
        self, name: str, command: Sequence[str | Path], env: Mapping[str, str] | None = None, user: str | None = None
    ) -> subprocess.Popen[bytes]:
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("ETCD_")}
        with open(self.logs / f"{name}.log", "wb") as log:
            process = subprocess.Popen(
                command,
                cwd=self.scratch,
                env={**inherited, **(env or {})},
                user=user,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.callback(process.wait)
        self.callback(kill_group, process.pid)
        return process

    def plan_cluster(self, size: int) -> None:
        """Chooses the ports of the members. Each member is named after its client port."""
        self.peer_urls = {self.port(): f"http://127.0.0.1:{self.port()}" for _ in range(size)}

    def identity(self, port: int) -> list[str]:
        """Returns the flags that both the server and `snapshot restore` need."""
        cluster = ",".join(f"m{other}={peer}" for other, peer in self.peer_urls.items())
        return [
            f"--name=m{port}",
            f"--data-dir={self.scratch}/m{port}",
            f"--initial-cluster={cluster}",
            f"--initial-advertise-peer-urls={self.peer_urls[port]}",
        ]

    def start_member(self, port: int, server: Path, *extra: str, label: str = "") -> None:
        flags = f"""--listen-client-urls=http://127.0.0.1:{port} --advertise-client-urls=http://127.0.0.1:{port}
            --listen-peer-urls={self.peer_urls[port]}"""
        self.members[port] = self.start(f"m{port}{label}", [server, *self.identity(port), *flags.split(), *extra])

    def wait_until_healthy(self) -> None:
        wait("the cluster is healthy", lambda: all(call(port, "/health")["health"] == "true" for port in self.members))

    def start_cluster(self) -> None:
        self.plan_cluster(3)
        for port in self.peer_urls:
            self.start_member(port, self.server)
        self.wait_until_healthy()

    def addresses(self) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self.members]

    def leader(self) -> int:
        def find() -> int | None:
            statuses = {port: call(port, "/v3/maintenance/status", {}) for port in self.members}
            return next((port for port, s in statuses.items() if s.get("leader") == s["header"]["member_id"]), None)

        return wait("there is a leader", find)

    def kill_leader(self) -> None:
        self.members.pop(self.leader()).kill()


def kill_group(leader: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(leader, signal.SIGKILL)


class Kubernetes:
    """A kube-apiserver that stores its objects in the cluster at `addresses`."""

    def __init__(self, case: Run, addresses: Sequence[str], *extra: str, binaries: str | None = None) -> None:
        self.port, self.token = case.port(), secrets.token_hex()
        key, certificate = case.scratch / "api.key", case.scratch / "api.crt"
        options = "req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1"
        run(program("openssl"), *options.split(), "-keyout", key, "-out", certificate)
        (case.scratch / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        servers = ",".join(f"http://{address}" for address in addresses)
        flags = f"""--etcd-servers={servers} --bind-address=127.0.0.1 --advertise-address=127.0.0.1
            --secure-port={self.port} --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24
            --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens.csv
            --service-account-key-file=api.key --service-account-signing-key-file=api.key
            --service-account-issuer=https://kubernetes.default.svc --authorization-mode=RBAC"""
        self.process = case.start("kube-apiserver", [program("kube-apiserver", binaries), *flags.split(), *extra])
        self.tls = ssl.create_default_context(cafile=certificate)
        wait("kube-apiserver is ready", lambda: self.api("/readyz") and self.api("/api/v1/namespaces/default"))

    def api(self, path: str, body: object = None, timeout: float = CALL_TIMEOUT_S) -> Any:
        """Sends a GET request, or a POST request with a JSON body, and returns the open response."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://127.0.0.1:{self.port}{path}", data, headers)
        return urllib.request.urlopen(request, timeout=timeout, context=self.tls)
