"""The network between members: a TCP proxy before each peer port, which can delay all bytes or carry none."""

import contextlib
import queue
import socket
import threading
import time

CHUNK_BYTES = 1 << 16
CHUNKS_MAX = 1024
# The first bytes of a connection name the member that has opened it.
OPENING_BYTES = 2048


def spawn(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


def sender_field(member_id):
    """The protobuf field with which a member names itself as a sender."""
    groups = [member_id >> shift & 0x7F for shift in range(0, member_id.bit_length(), 7)]
    return bytes([0x10, *(group | 0x80 for group in groups[:-1]), groups[-1]])


class Network:
    def __init__(self, members):
        self.delay_s, self.is_cut = 0, False
        # Single cut links, as the ID of the sender by the peer port of the receiver.
        self.cut_senders = {}
        for member in members:
            listener = socket.create_server(("127.0.0.1", 0))
            member.advertised_port = listener.getsockname()[1]
            spawn(self._accept, listener, member.peer_port)

    def _accept(self, listener, port):
        while True:
            caller, _ = listener.accept()
            try:
                called = socket.create_connection(("127.0.0.1", port))
            except OSError:
                caller.close()
                continue
            for source, sink in (caller, called), (called, caller):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                under_way = queue.Queue(CHUNKS_MAX)
                spawn(self._take, source, under_way, port)
                spawn(self._deliver, under_way, sink)

    def _take(self, source, under_way, port):
        opening = b""
        with contextlib.suppress(OSError):
            while (chunk := source.recv(CHUNK_BYTES)) and not self.is_cut:
                opening += chunk[: OPENING_BYTES - len(opening)]
                if (sender := self.cut_senders.get(port)) and sender_field(sender) in opening:
                    break
                under_way.put((time.monotonic() + self.delay_s, chunk))
        under_way.put(None)

    def _deliver(self, under_way, sink):
        for due, chunk in iter(under_way.get, None):
            time.sleep(max(0, due - time.monotonic()))
            with contextlib.suppress(OSError):
                sink.sendall(chunk)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
