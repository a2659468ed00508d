"""Creates, rolls and deletes Deployments as fast as the control plane completes the changes."""

import contextlib
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from http.client import HTTPException

from processes import Failure, wait

from kubetest import objects
from kubetest.control_plane import METADATA, ApiError, ControlPlane

REPLICAS = 50
DEPLOYMENTS_PER_NAMESPACE = 40
# The next Deployment is changed only if no more than this number of pods would then be waiting for their change.
PODS_IN_FLIGHT = 150
POLL_S = 0.05
RESYNC_S = 10


@dataclass
class Deployment:
    namespace: str
    name: str
    replicas: int

    @property
    def collection(self) -> str:
        return f"/apis/apps/v1/namespaces/{self.namespace}/deployments"


class Workload:
    def __init__(
        self, plane: ControlPlane, pods: int, churn: int, stall_timeout: int, tick: Callable[[], None]
    ) -> None:
        """`churn` is the percentage to roll and then delete. `tick` is called repeatedly while the workload waits."""
        self.plane, self.pods, self.stall_timeout, self.tick = plane, pods, stall_timeout, tick
        self.deployments = [
            Deployment(f"team-{n // DEPLOYMENTS_PER_NAMESPACE}", f"service-{n}", min(REPLICAS, pods - first))
            for n, first in enumerate(range(0, pods, REPLICAS))
        ]
        self.rolled = self.deployments[: math.ceil(len(self.deployments) * churn / 100)]
        self.rolled_pods = sum(deployment.replicas for deployment in self.rolled)
        # The number of running pods of each version, and the startup latency of each pod by its UID.
        self.running: Counter[str] = Counter()
        self.startup_s: dict[str, float] = {}
        self.resynced: set[str] = set()
        self.stopped = threading.Event()
        plane.case.callback(self.stopped.set)
        for namespace in {deployment.namespace for deployment in self.deployments}:
            plane.api.send("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
            plane.wait_for_service_account(namespace)
        threading.Thread(target=self.watch_pods, daemon=True).start()

    def watch_pods(self) -> None:
        resource_version = ""
        while not self.stopped.wait(POLL_S):
            if not resource_version:
                # A watch without a resource version starts with an event for each existing pod.
                self.running = Counter({"1": 0, "2": 0})
            query = f"fieldSelector=status.phase=Running&allowWatchBookmarks=true&resourceVersion={resource_version}"
            with contextlib.suppress(OSError, HTTPException, ValueError):
                for event in self.plane.api.watch("/api/v1/pods", query, METADATA):
                    pod = event["object"]["metadata"]
                    # An error has no resource version, so the watch then starts again from scratch.
                    resource_version = pod.get("resourceVersion", "")
                    if event["type"] == "ADDED":
                        created = datetime.fromisoformat(pod["creationTimestamp"]).timestamp()
                        self.startup_s.setdefault(pod["uid"], time.time() - created)
                        self.running[pod["labels"]["version"]] += 1
                    elif event["type"] == "DELETED":
                        self.running[pod["labels"]["version"]] -= 1

    def converge(self, what: str, progress: Callable[[], int], goal: int) -> None:
        best, since, last_resync = progress(), time.monotonic(), 0.0
        while (current := progress()) < goal:
            if current > best:
                best, since = current, time.monotonic()
            if time.monotonic() - since > self.stall_timeout:
                raise Failure(f"the workload has stalled for {self.stall_timeout} s at {current} of {goal} pods {what}")
            if time.monotonic() - max(since, last_resync) > RESYNC_S:
                last_resync = time.monotonic()
                with contextlib.suppress(OSError):
                    self.resync_pods()
            self.tick()
            time.sleep(POLL_S)

    def resync_pods(self) -> None:
        """Unlike a kubelet, kwok does not repeat a request that a failover has interrupted until the pod changes."""
        for item in self.plane.api.send("GET", "/api/v1/pods?fieldSelector=spec.nodeName!=")["items"]:
            pod = item["metadata"]
            if item["status"]["phase"] == "Pending" or "deletionTimestamp" in pod:
                patch = {"metadata": {"annotations": {"example.com/resync": str(time.time())}}}
                self.plane.api.send("PATCH", f"/api/v1/namespaces/{pod['namespace']}/pods/{pod['name']}", patch)
                self.resynced.add(pod["uid"])

    def change(
        self, what: str, targets: Sequence[Deployment], send: Callable[[Deployment], None], done: Callable[[], int]
    ) -> None:
        requested = 0
        for deployment in targets:
            requested += deployment.replicas
            self.converge(what, done, requested - PODS_IN_FLIGHT)
            send(deployment)
        self.converge(what, done, requested)

    def request(self, method: str, path: str, body: object = None) -> None:
        """Repeats a request that a failover has interrupted. The first attempt may have taken effect."""

        def attempt() -> bool:
            try:
                self.plane.api.send(method, path, body)
            except ApiError as error:
                if error.code >= 500 or error.code == 429:
                    raise
                if (method, error.code) not in (("POST", 409), ("DELETE", 404)):
                    raise Failure(str(error)) from None
            return True

        wait(f"{method} {path} succeeds", attempt)

    def create(self) -> None:
        def send(deployment: Deployment) -> None:
            self.request("POST", deployment.collection, objects.deployment(deployment.name, deployment.replicas))

        self.change("running", self.deployments, send, self.running_pods)

    def roll(self) -> None:
        def send(deployment: Deployment) -> None:
            patch = {"spec": {"template": objects.release(deployment.name, 2)}}
            self.request("PATCH", f"{deployment.collection}/{deployment.name}", patch)

        self.change("replaced", self.rolled, send, lambda: min(self.running["2"], self.pods - self.running["1"]))
        wait("the status of every Deployment shows a complete rollout", self.rollouts_complete)

    def delete(self) -> None:
        def send(deployment: Deployment) -> None:
            self.request("DELETE", f"{deployment.collection}/{deployment.name}")

        self.change("deleted", self.rolled, send, lambda: self.pods - self.running_pods())

    def running_pods(self) -> int:
        return self.running["1"] + self.running["2"]

    def rollouts_complete(self) -> bool:
        self.tick()
        found = self.plane.api.send("GET", "/apis/apps/v1/deployments")["items"]
        return len(found) == len(self.deployments) and all(
            deployment["status"].get(count) == deployment["spec"]["replicas"]
            for deployment in found
            for count in ("replicas", "updatedReplicas", "availableReplicas")
        )
