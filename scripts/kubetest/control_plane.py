"""A Kubernetes control plane on loopback, with nodes that kwok simulates."""

import json
import re
import subprocess
import urllib.error
import urllib.request
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from processes import CALL_TIMEOUT_S, Failure, Kubernetes, Run, call, expect, program, wait

from kubetest import objects

# kubeadm sets this flag too. Without it, the watch of an idle resource cannot resume after a compaction.
MEMBER_FLAGS = ("--watch-progress-notify-interval=5s",)
# Nodes register as ready, which saves several updates of each node.
NO_INITIAL_TAINT = "--disable-admission-plugins=TaintNodesByCondition"
CLIENT_QPS = 2000
REGISTERING_THREADS = 8
# A kubelet's default. kwok, like a kubelet, renews the lease after a quarter of this time.
NODE_LEASE_S = 40
JSON = "application/json"
NODE_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
METADATA = f"{JSON};as=PartialObjectMetadata;g=meta.k8s.io;v=v1"


class ApiError(OSError):
    def __init__(self, request: str, response: urllib.error.HTTPError) -> None:
        # The response may be in protobuf, of which only the message is readable.
        message = re.sub(rb"[^ -~]+", b" ", response.read()).decode()
        super().__init__(f"{request} failed with status {response.code}: {message[:300]}")
        self.code = response.code


class ApiServer(Kubernetes):
    def open(self, method: str, path: str, body: object = None, accept: str = JSON) -> Any:
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else JSON
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type, "Accept": accept}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://127.0.0.1:{self.port}{path}", data, headers, method=method)
        try:
            return urllib.request.urlopen(request, timeout=CALL_TIMEOUT_S, context=self.tls)
        except urllib.error.HTTPError as response:
            raise ApiError(f"{method} {path}", response) from None

    def send(self, method: str, path: str, body: object = None, accept: str = JSON) -> Any:
        with self.open(method, path, body, accept) as response:
            return json.load(response)

    def watch(self, path: str, query: str, accept: str = JSON) -> Generator[Any]:
        with self.open("GET", f"{path}?watch=1&{query}", accept=accept) as response:
            yield from map(json.loads, response)

    def metrics(self) -> str:
        with self.open("GET", "/metrics", accept="text/plain") as response:
            return str(response.read().decode())


class ControlPlane:
    """Runs kube-apiserver, the controller manager, the scheduler and kwok on the members of `case`."""

    def __init__(self, case: Run, *apiserver_flags: str) -> None:
        controllers, scheduler, kwok = map(program, ("kube-controller-manager", "kube-scheduler", "kwok"))
        self.case = case
        self.api = ApiServer(case, case.addresses(), NO_INITIAL_TAINT, *apiserver_flags)
        cluster = {"server": f"https://127.0.0.1:{self.api.port}", "certificate-authority": f"{case.scratch}/api.crt"}
        self.kubeconfig = self.write(
            "kubeconfig",
            apiVersion="v1",
            kind="Config",
            clusters=[{"name": "test", "cluster": cluster}],
            users=[{"name": "test", "user": {"token": self.api.token}}],
            contexts=[{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            **{"current-context": "test"},
        )
        # Spreading pods and scoring more nodes would cost the scheduler CPU time, but not change the store's traffic.
        scheduler_config = self.write(
            "scheduler.json",
            apiVersion="kubescheduler.config.k8s.io/v1",
            kind="KubeSchedulerConfiguration",
            clientConnection={"kubeconfig": self.kubeconfig, "qps": CLIENT_QPS, "burst": CLIENT_QPS},
            percentageOfNodesToScore=5,
            profiles=[{"pluginConfig": [{"name": "PodTopologySpread", "args": {"defaultingType": "List"}}]}],
        )
        kwok_config = self.write(
            "kwok.json",
            apiVersion="config.kwok.x-k8s.io/v1alpha1",
            kind="KwokConfiguration",
            options={"podPlayStageParallelism": 32, "nodeLeaseParallelism": 32},
        )
        node_stage = self.write("node-stage.json", **objects.NODE_STAGE)
        # The TTL controller would rewrite every node several times while the cluster grows.
        controller_flags = f"""--kubeconfig={self.kubeconfig} --secure-port=0 --root-ca-file=api.crt
            --service-account-private-key-file=api.key --kube-api-qps={CLIENT_QPS} --kube-api-burst={CLIENT_QPS}
            --cluster-signing-cert-file=api.crt --cluster-signing-key-file=api.key --controllers=*,-ttl-controller"""
        kwok_flags = f"""--kubeconfig={self.kubeconfig} --config={kwok_config} --config={node_stage}
            --manage-all-nodes --cidr=10.128.0.1/12 --node-lease-duration-seconds={NODE_LEASE_S}"""
        commands = {
            "kube-controller-manager": [controllers, *controller_flags.split()],
            "kube-scheduler": [scheduler, f"--config={scheduler_config}", "--secure-port=0"],
            # Without its own working directory, kwok would also read the user's configuration.
            "kwok": ["env", f"KWOK_WORKDIR={case.scratch}", kwok, *kwok_flags.split()],
        }
        self.processes: dict[str, subprocess.Popen[bytes]] = {"kube-apiserver": self.api.process}
        self.processes |= {name: case.start(name, command) for name, command in commands.items()}
        self.wait_for_service_account("default")

    def write(self, name: str, **content: object) -> str:
        (self.case.scratch / name).write_text(json.dumps(content))
        return str(self.case.scratch / name)

    def check_processes(self) -> None:
        members = {f"member m{port}": process for port, process in self.case.members.items()}
        for name, process in (self.processes | members).items():
            if process.poll() is not None:
                raise Failure(f"{name} has exited with status {process.returncode}")

    def wait_for_service_account(self, namespace: str) -> None:
        def exists() -> object:
            self.check_processes()
            return self.api.send("GET", f"/api/v1/namespaces/{namespace}/serviceaccounts/default")

        wait(f"the namespace {namespace} has a service account", exists)

    def add_nodes(self, count: int) -> None:
        with ThreadPoolExecutor(REGISTERING_THREADS) as pool:
            list(pool.map(lambda number: self.api.send("POST", "/api/v1/nodes", objects.node(number)), range(count)))
        wait(f"{count} nodes have a lease", lambda: len(self.api.send("GET", NODE_LEASES)["items"]) == count)
        wait(f"{count} nodes are ready", lambda: self.ready_nodes() == count)

    def ready_nodes(self) -> int:
        self.check_processes()
        return sum(
            (condition["type"], condition["status"]) == ("Ready", "True") and not node["spec"].get("taints")
            for node in self.api.send("GET", "/api/v1/nodes")["items"]
            for condition in node["status"].get("conditions", [])
        )


def start_store(case: Run, *flags: str) -> None:
    case.plan_cluster(3)
    for port in case.peer_urls:
        case.start_member(port, case.server, *MEMBER_FLAGS, *flags)
    case.wait_until_healthy()


def compare_members(case: Run) -> None:
    """Fails unless all members have the same keys and history."""

    def hashes() -> set[int] | None:
        revision = call(case.leader(), "/v3/kv/put", {"key": "AA=="})["header"]["revision"]
        for port in case.members:
            # A linearizable read waits until the member has applied the write.
            call(port, "/v3/kv/range", {"key": "AA=="})
        responses = [call(port, "/v3/maintenance/hashkv", {"revision": revision}) for port in case.members]
        comparable = len({response.get("compact_revision") for response in responses}) == 1
        return {response["hash"] for response in responses} if comparable else None

    expect(len(wait("all members have compacted at the same revision", hashes)), 1, "the number of distinct hashes")
