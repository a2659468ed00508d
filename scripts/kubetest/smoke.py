"""Checks the behavior of kube-apiserver that depends on its store."""

import contextlib
import itertools
import secrets
from collections.abc import Callable
from typing import Any

from processes import Failure, expect, wait

from kubetest.control_plane import ApiError, ApiServer

# Secrets bypass the watch cache, so that their lists and watches reach the store. ConfigMaps use the cache.
APISERVER_FLAGS = ("--watch-cache-sizes=secrets#0", "--event-ttl=5s", "--etcd-compaction-interval=10s")
RESOURCES = ("configmaps", "secrets")
CONFLICT, GONE, NOT_FOUND = 409, 410, 404


def version(item: Any) -> int:
    return int(item["metadata"]["resourceVersion"])


class Checks:
    """The checks, in a namespace of their own. Each raises an exception if it fails."""

    def __init__(self, api: ApiServer) -> None:
        self.api, self.name = api, f"smoke-{secrets.token_hex(4)}"
        self.namespace = f"/api/v1/namespaces/{self.name}"
        self.create("/api/v1/namespaces", self.name)

    def run(self) -> None:
        for resource, check in itertools.product(RESOURCES, (self.pagination, self.conflicts, self.watch)):
            self.named(f"{check.__name__} of {resource}", check, f"{self.namespace}/{resource}")
        for other in (self.custom_resources, self.storage_size, self.event_expiry, self.compaction):
            self.named(other.__name__, other)

    def named(self, name: str, check: Callable[..., None], *arguments: str) -> None:
        try:
            check(*arguments)
        except (Failure, OSError) as error:
            raise Failure(f"the check '{name.replace('_', ' ')}' failed: {error}") from None

    def create(self, collection: str, name: str, **fields: object) -> Any:
        return self.api.send("POST", collection, {"metadata": {"name": name}, **fields})

    def status(self, method: str, path: str, body: object = None) -> int:
        try:
            with self.api.open(method, path, body) as response:
                return int(response.status)
        except ApiError as error:
            return error.code

    def names(self, path: str) -> list[str]:
        return [item["metadata"]["name"] for item in self.api.send("GET", path)["items"]]

    def pagination(self, collection: str) -> None:
        names = [f"item-{number}" for number in range(7)]
        for name in names:
            self.create(collection, name)
        first = self.api.send("GET", f"{collection}?limit=3")
        expect(first["metadata"].get("remainingItemCount"), 4, "the number of objects after the first page")
        self.api.send("DELETE", f"{collection}/{names[-1]}")
        self.create(collection, "later")
        rest = self.names(f"{collection}?continue={first['metadata']['continue']}")
        expect(rest, names[3:], "the second page, which must ignore later writes")
        exact = self.names(f"{collection}?resourceVersion={version(first)}&resourceVersionMatch=Exact")
        expect(exact, names, "the list at an earlier resource version")
        expect(self.names(collection), [*names[:-1], "later"], "the consistent list")

    def conflicts(self, collection: str) -> None:
        path, original = f"{collection}/contended", self.create(collection, "contended")
        expect(self.status("POST", collection, {"metadata": {"name": "contended"}}), CONFLICT, "a second create")
        updated = self.api.send("PUT", path, {"metadata": original["metadata"] | {"labels": {"writer": "first"}}})
        expect(self.status("PUT", path, original), CONFLICT, "an update of a stale object")
        stale = {"preconditions": {"resourceVersion": str(version(original))}}
        expect(self.status("DELETE", path, stale), CONFLICT, "a delete with a stale precondition")
        expect(self.api.send("GET", path), updated, "the object after the rejected writes")

    def watch(self, collection: str) -> None:
        start = version(self.api.send("GET", collection))
        created = self.create(collection, "watched")
        updated = self.api.send("PATCH", f"{collection}/watched", {"metadata": {"labels": {"step": "last"}}})
        self.api.send("DELETE", f"{collection}/watched")
        events = list(itertools.islice(self.api.watch(collection, f"resourceVersion={start}"), 3))
        expect([event["type"] for event in events], ["ADDED", "MODIFIED", "DELETED"], "the types of the events")
        expect([event["object"] for event in events[:2]], [created, updated], "the objects in the events")
        expect(events[2]["object"]["metadata"].get("labels"), {"step": "last"}, "the labels of the deleted object")

    def custom_resources(self) -> None:
        group, schema = f"{self.name}.example.com", {"openAPIV3Schema": {"type": "object"}}
        definition = {
            "group": group,
            "scope": "Cluster",
            "names": {"plural": "samples", "kind": "Sample"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        self.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"samples.{group}", spec=definition)
        collection = f"/apis/{group}/v1/samples"
        wait("the custom resource is served", lambda: self.api.send("GET", collection))
        self.create(collection, "one", apiVersion=f"{group}/v1", kind="Sample")
        expect(self.names(collection), ["one"], "the list of custom objects")

    def storage_size(self) -> None:
        lines = self.api.metrics().splitlines()
        if not any(line.startswith("apiserver_storage_size_bytes{") and float(line.split()[-1]) for line in lines):
            raise Failure("kube-apiserver does not report the size of the store")

    def event_expiry(self) -> None:
        collection = f"{self.namespace}/events"
        self.create(collection, "brief", involvedObject={"namespace": self.name})
        wait("the event's lease has expired", lambda: self.status("GET", f"{collection}/brief") == NOT_FOUND)

    def compaction(self) -> None:
        collection = f"{self.namespace}/secrets"
        old = version(self.api.send("GET", f"{collection}/item-0"))
        path = f"{collection}?resourceVersion={old}&resourceVersionMatch=Exact"
        wait("a list at a compacted revision fails", lambda: self.status("GET", path) == GONE)
        with contextlib.closing(self.api.watch(collection, f"resourceVersion={old}")) as events:
            codes = [event["object"].get("code") for event in itertools.islice(events, 1)]
        expect(codes, [GONE], "the error code of a watch from a compacted revision")
        expect(version(self.api.send("GET", f"{collection}/item-0")), old, "the version of a surviving object")
