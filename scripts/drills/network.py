"""The network between members: a TCP proxy before each peer port, which can delay all bytes or carry none."""

import contextlib
import queue
import socket
import threading
import time

CHUNK_BYTES = 1 << 16
CHUNKS_MAX = 1024


def spawn(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Network:
    def __init__(self, members):
        self.delay_s, self.is_cut = 0, False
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
                spawn(self._take, source, under_way)
                spawn(self._deliver, under_way, sink)

    def _take(self, source, under_way):
        with contextlib.suppress(OSError):
            while (chunk := source.recv(CHUNK_BYTES)) and not self.is_cut:
                under_way.put((time.monotonic() + self.delay_s, chunk))
        under_way.put(None)

    def _deliver(self, under_way, sink):
        for due, chunk in iter(under_way.get, None):
            time.sleep(max(0, due - time.monotonic()))
            with contextlib.suppress(OSError):
                sink.sendall(chunk)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
