"""For scripts/other-clients: client.py ADDRESS KEY [CERTIFICATE] prints "ok CHECK" or "FAILED CHECK: why" for each check."""

import os
import queue
import sys

import grpc
from etcd import kv_pb2 as pb
from etcd import kv_pb2_grpc, lease_pb2, lease_pb2_grpc, watch_pb2, watch_pb2_grpc

address, key, large = sys.argv[1], sys.argv[2].encode(), os.urandom(1 << 20)
if sys.argv[3:]:
    with open(sys.argv[3], "rb") as file:
        channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(file.read()))
else:
    channel = grpc.insecure_channel(address)
kv, leases = kv_pb2_grpc.KVStub(channel), lease_pb2_grpc.LeaseStub(channel)


def put(value, **options):
    return kv.Put(pb.PutRequest(key=key, value=value), **options).header.revision > 1


def holds(value, **options):
    return kv.Range(pb.RangeRequest(key=key), **options).kvs[0].value == value


def watching(**options):
    requests = queue.Queue()
    requests.put(watch_pb2.WatchRequest(create_request={"key": key}))
    return watch_pb2_grpc.WatchStub(channel).Watch(iter(requests.get, None), **options)


def fails(call, code, text=""):
    try:
        call()
    except grpc.RpcError as error:
        return error.code() == code and text in error.details()
    return False


def txn():
    compare, then = {"key": key, "target": "VALUE", "value": b"old"}, {"request_put": {"key": key, "value": b"new"}}
    request = pb.TxnRequest(compare=[compare], success=[then])
    return put(b"old") and kv.Txn(request).succeeded and not kv.Txn(request).succeeded and holds(b"new")


def watch(**options):
    answers = watching(**options)
    told = (put(value) and next(answers).events[0].kv.value == value for value in [b"a", large, b"b"])
    return next(answers).created and all(told) and answers.cancel()


def keep_alive():
    renewal = lease_pb2.LeaseKeepAliveRequest(ID=leases.LeaseGrant(lease_pb2.LeaseGrantRequest(TTL=60)).ID)
    return [answer.TTL for answer in leases.LeaseKeepAlive(iter([renewal] * 3))] == [60] * 3


def status():
    request = pb.PutRequest(key=key, lease=1)
    return fails(lambda: kv.Put(request), grpc.StatusCode.NOT_FOUND, "etcdserver: requested lease not found")


gzip = {"compression": grpc.Compression.Gzip}
for name, check in {
    "put": lambda: put(b"v"),
    "get": lambda: holds(b"v"),
    "1MiB": lambda: put(large) and holds(large),
    "txn": txn,
    "watch": watch,
    "keep-alive": keep_alive,
    "status": status,
    "deadline": lambda: fails(lambda: list(watching(timeout=0.3)), grpc.StatusCode.DEADLINE_EXCEEDED) and put(b"v"),
    "gzip": lambda: put(b"z" * 100_000, **gzip) and holds(b"z" * 100_000, **gzip) and watch(**gzip),
}.items():
    try:
        print(f"ok {name}" if check() else f"FAILED {name}: a wrong answer", flush=True)
    except (grpc.RpcError, IndexError, StopIteration) as error:
        print(f"FAILED {name}: {error!r}", flush=True)
