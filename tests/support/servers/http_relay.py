"""A fixed web address of a node that moves: what a name in the DNS is to the others."""

import contextlib
import socket
import threading
from urllib.parse import urlsplit


class HttpRelay:
    """Passes connections on to wherever the node listens now; use as a context manager."""

    def __init__(self, node) -> None:
        self._node = node
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_error) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # closed
            while True:
                caller, _ = self._listener.accept()
                threading.Thread(target=self._carry, args=(caller,), daemon=True).start()

    def _carry(self, caller: socket.socket) -> None:
        place = urlsplit(self._node.url)
        with (
            caller,
            contextlib.suppress(OSError),
            socket.create_connection((place.hostname, place.port)) as called,
        ):
            back = threading.Thread(target=pump, args=(called, caller), daemon=True)
            back.start()
            pump(caller, called)
            back.join()


def pump(source: socket.socket, sink: socket.socket, wait=lambda: None) -> None:
    """Carry bytes until one end closes, then close both. `wait` can delay each step."""
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            wait()
            sink.sendall(data)
    wait()
    for end in (source, sink):
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)
