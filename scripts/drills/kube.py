"""A kube-apiserver without nodes and controllers, and a steady load on it whose population does not grow.

No call is tried twice: each one that fails is counted.
"""

import base64
import collections
import http.client
import itertools
import json
import random
import secrets
import ssl
import subprocess
import threading
import time

from processes import wait

OBJECTS = 600
# Nine of ten updates go to so many. The others keep old segments in use, until the member moves their values.
BUSY_OBJECTS = 50
OBJECT_BYTES = 48 * 1024
UPDATES_PER_S = 18
EVENTS_PER_S = 2
LIST_EVERY_S = 15
PAGE = 200
WATCH_S = 30
COMPACTION_S = 60
EVENT_TTL_S = 60
CALL_S = 60
START_S = 300
FAILURES_SHOWN = 20

MAPS = "/api/v1/namespaces/default/configmaps"
EVENTS = "/api/v1/namespaces/default/events"


class WrongAnswer(OSError):
    """A call was answered, but not as it should."""


class ApiServer:
    def __init__(self, site, binary, members):
        self.port, self.token = site.port(), secrets.token_hex()
        (site.scratch / "tokens.csv").write_text(f"{self.token},soak,1,system:masters\n")
        certify = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=soak -addext subjectAltName=IP:127.0.0.1"
        certify += " -keyout api.key -out api.crt"
        subprocess.run(certify.split(), cwd=site.scratch, check=True, capture_output=True)
        self.tls = ssl.create_default_context(cafile=site.scratch / "api.crt")
        flags = f"""
            --etcd-servers={",".join(f"http://{member.address}" for member in members)}
            --etcd-compaction-interval={COMPACTION_S}s --event-ttl={EVENT_TTL_S}s --lease-reuse-duration-seconds=1
            --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={self.port}
            --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24
            --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens.csv
            --service-account-key-file=api.key --service-account-signing-key-file=api.key
            --service-account-issuer=https://kubernetes.default.svc --authorization-mode=RBAC
        """
        self.process = site.start("kube-apiserver", [binary, *flags.split()])
        for path in "/readyz", "/api/v1/namespaces/default":
            wait(f"kube-apiserver answers {path}", lambda: Connection(self).ask("GET", path).read(), START_S)


class Connection(http.client.HTTPSConnection):
    """Asks for metadata alone: the store moves whole objects all the same, and JSON would cost more than it does."""

    def __init__(self, api):
        super().__init__("127.0.0.1", api.port, context=api.tls, timeout=CALL_S)
        self.token = api.token

    def ask(self, method, path, body=None, kind="PartialObjectMetadata"):
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Accept": f"application/json;as={kind};g=meta.k8s.io;v=v1",
            "Content-Type": f"application/{'strategic-merge-patch+' if method == 'PATCH' else ''}json",
        }
        self.request(method, path, body and json.dumps(body), headers)
        answer = self.getresponse()
        if 300 <= answer.status:
            raise WrongAnswer(f"{method} {path}: {answer.status} {answer.read()[:300]}")
        return answer

    def call(self, *request, **options):
        return json.load(self.ask(*request, **options))


class Load:
    """One thread for each kind of step. `done` and `failed` count steps by their name."""

    def __init__(self, api):
        self.api = api
        self.done, self.failed = collections.Counter(), collections.Counter()
        self._serial = itertools.count()
        self._writes_end, self._watches_end = threading.Event(), threading.Event()
        connection = Connection(api)
        for number in range(OBJECTS):
            version = self._create(connection, f"kept-{number}")["metadata"]["resourceVersion"]
        self._watched_to = {MAPS: int(version), EVENTS: int(version)}
        self.seen = collections.Counter()
        pauses_s = {self.update: 1 / UPDATES_PER_S, self.come_and_go: 1, self.event: 1 / EVENTS_PER_S}
        pauses_s[self.lists] = LIST_EVERY_S
        self._writers = [self._repeat(step, pause_s, self._writes_end) for step, pause_s in pauses_s.items()]
        for step in self.watch_maps, self.watch_events:
            self._repeat(step, WATCH_S, self._watches_end)

    def _repeat(self, step, pause_s, end):
        def run():
            connection, due = Connection(self.api), time.monotonic()
            while not end.wait(due - time.monotonic()):
                due += pause_s
                try:
                    step(connection)
                    self.done[step.__name__] += 1
                except Exception as error:  # Whatever it is, the run has failed and goes on.
                    self.failed[step.__name__] += 1
                    if self.failed.total() <= FAILURES_SHOWN:
                        print(f"{step.__name__} failed: {error!r}")
                    connection.close()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def _create(self, connection, name):
        text = base64.b64encode(random.randbytes(OBJECT_BYTES * 3 // 4)).decode()
        return connection.call("POST", MAPS, {"metadata": {"name": name}, "data": {"text": text}})

    def update(self, connection):
        number = random.randrange(BUSY_OBJECTS if random.random() < 0.9 else OBJECTS)
        connection.call("PATCH", f"{MAPS}/kept-{number}", {"data": {"serial": str(next(self._serial))}})

    def come_and_go(self, connection):
        """Under a new name each time: nothing may stay of a key that is gone."""
        name = f"passing-{next(self._serial)}"
        self._create(connection, name)
        connection.call("GET", f"{MAPS}/{name}")
        connection.call("DELETE", f"{MAPS}/{name}")

    def event(self, connection):
        about = {"kind": "ConfigMap", "namespace": "default", "name": "kept-0"}
        connection.call("POST", EVENTS, {"metadata": {"name": f"event-{next(self._serial)}"}, "involvedObject": about})

    def _names(self, connection, path):
        more = ""
        while more is not None:
            page = connection.call("GET", f"{path}?limit={PAGE}&continue={more}", kind="PartialObjectMetadataList")
            yield from (item["metadata"]["name"] for item in page["items"] or [])
            more = page["metadata"].get("continue")

    def lists(self, connection):
        list(self._names(connection, EVENTS))
        if (kept := sum(name.startswith("kept-") for name in self._names(connection, MAPS))) != OBJECTS:
            raise WrongAnswer(f"a list has {kept} of {OBJECTS} objects")

    def _watch(self, connection, path):
        query = f"watch=1&timeoutSeconds={WATCH_S}&resourceVersion={self._watched_to[path]}"
        for line in connection.ask("GET", f"{path}?{query}"):
            change = json.loads(line)
            version = int(change["object"]["metadata"].get("resourceVersion", 0))
            if version < self._watched_to[path]:
                raise WrongAnswer(f"after {self._watched_to[path]} a watch says {line[:300]}")
            self._watched_to[path] = version
            self.seen[path, change["type"]] += 1

    def watch_maps(self, connection):
        self._watch(connection, MAPS)

    def watch_events(self, connection):
        """kube-apiserver has no cache of events: each of these is a new watcher in the store."""
        self._watch(connection, EVENTS)

    def finish(self):
        """Ends the writes, and waits until the watches have shown as many as were made."""
        self._writes_end.set()
        for writer in self._writers:
            writer.join()
        steps = {(MAPS, "MODIFIED"): "update", (MAPS, "DELETED"): "come_and_go", (EVENTS, "ADDED"): "event"}
        try:
            wait("watches show each write once", lambda: all(self.seen[k] == self.done[s] for k, s in steps.items()))
        finally:
            self._watches_end.set()
