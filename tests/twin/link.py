"""A TCP relay on the loopback interface that can be cut."""

import socket
import threading
from contextlib import suppress


def host_and_port(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


class Link:
    """Runs until the process ends."""

    def __init__(self, destination: str) -> None:
        self.destination = host_and_port(destination)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.is_cut = False
        self.clients: set[socket.socket] = set()
        threading.Thread(target=self.accept, daemon=True).start()

    def cut(self) -> None:
        self.is_cut = True
        for client in list(self.clients):
            shut_down(client)

    def restore(self) -> None:
        self.is_cut = False

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            self.clients.add(client)
            threading.Thread(target=self.serve, args=[client], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            if not self.is_cut:
                with socket.create_connection(self.destination) as server:
                    responses = threading.Thread(target=copy, args=[server, client], daemon=True)
                    responses.start()
                    copy(client, server)
                    responses.join()
        self.clients.remove(client)


def copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            sink.sendall(data)
    shut_down(sink)


def shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
