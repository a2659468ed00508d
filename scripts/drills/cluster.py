"""Three members whose disks and network can be spoilt, with clients that write, read, watch and back up a little."""

import contextlib
import itertools
import subprocess
import sys
import threading
import time

import grpc

from network import Network
from processes import CALL_S, ROOT, Member, found, program, wait

QUOTA_BYTES = 16 << 20
LEASES_MAX = 20
STREAM_S = 3
WATCH_ANSWERS = 8
FLAGS = [
    "--metrics=extensive",
    "--corrupt-check-time=2s",
    "--snapshot-count=100",
    "--bcrypt-cost=4",
    f"--quota-backend-bytes={QUOTA_BYTES}",
    f"--max-leases={LEASES_MAX}",
]

sys.path.append(str(ROOT / "proto"))
API = [grpc.protos_and_services(f"etcd/{name}.proto") for name in ("kv", "watch", "lease", "maintenance", "auth")]


def held_open(request):
    """Long enough for a scrape to see the stream."""
    yield request
    time.sleep(STREAM_S)


class Client:
    """Calls one member, by the names in proto/. A stream gets one request."""

    def __init__(self, member):
        options = {"grpc.max_reconnect_backoff_ms": 500, "grpc.enable_http_proxy": 0}
        channel = grpc.insecure_channel(member.address, list(options.items()))
        self._methods = {}
        for messages, stubs in API:
            for name, service in messages.DESCRIPTOR.services_by_name.items():
                stub = getattr(stubs, f"{name}Stub")(channel)
                for method in service.methods:
                    request = getattr(messages, method.input_type.name)
                    self._methods[method.name] = getattr(stub, method.name), request, method.client_streaming

    def __call__(self, method, token=None, **fields):
        call, request, is_stream = self._methods[method]
        request = held_open(request(**fields)) if is_stream else request(**fields)
        return call(request, timeout=CALL_S, wait_for_ready=True, metadata=token and [("token", token)])


@contextlib.contextmanager
def repeated(step, pause_s, clients=1):
    """Takes `step` again and again meanwhile. Calls that fail are what alerts are about, and no fault here."""
    end = threading.Event()

    def run():
        while not end.wait(pause_s):
            with contextlib.suppress(grpc.RpcError, OSError):
                step()

    threads = [threading.Thread(target=run, daemon=True) for _ in range(clients)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        end.set()
        for thread in threads:
            thread.join()


class Cluster:
    def __init__(self, site, binary):
        self.members = [Member(site, name) for name in ("m1", "m2", "m3")]
        self.network = Network(self.members)
        disk = site.scratch / "disk.so"
        sources = ROOT / "scripts/drills/slow_sync.c", ROOT / "server/tests/support/full_disk.c"
        compiler = program("cc", "install a C compiler")
        subprocess.run([compiler, "-shared", "-fPIC", "-o", disk, *sources, "-ldl"], check=True)
        for member in self.members:
            member.env = {fault: site.scratch / f"{member.name}.{fault}" for fault in ("SLOW_SYNC", "FULL_DISK")}
            member.env["LD_PRELOAD"] = disk
        found(self.members, binary, *FLAGS)
        self.clients = {member: Client(member) for member in self.members}
        # The usual clients call the first member.
        self.call = self.clients[self.members[0]]
        self.takes_backups = True
        lease = self.call("LeaseGrant", TTL=24 * 3600).ID
        site.enter_context(repeated(self._use, 0.3))
        site.enter_context(repeated(self._back_up, 4))
        site.enter_context(repeated(lambda: list(self.call("LeaseKeepAlive", ID=lease)), 1))
        site.enter_context(repeated(self._watch, 1))

    def _use(self):
        self.call("Put", key=b"usual", value=b"value")
        self.call("Range", key=b"usual")
        self.call("Put", key=b"/registry/pods/default/web", value=b"value")
        self.call("Range", key=b"/registry/pods/default/web")

    def _watch(self):
        watch = self.call("Watch", create_request={"key": b"usual"})
        list(itertools.islice(watch, WATCH_ANSWERS))
        watch.cancel()

    def _back_up(self):
        if self.takes_backups:
            list(self.call("Snapshot"))

    def leader(self):
        return wait("a leader", lambda: [m for m in self.members if m.metrics()["etcd_server_is_leader"]])[0]

    def follower(self):
        """Never the one of the usual clients."""
        return self.members[1 if self.leader() is self.members[2] else 2]

    def forget(self, key):
        """Frees all that `key` ever took of the quota."""
        self.call("Compact", revision=self.call("DeleteRange", key=key).header.revision, physical=True)
