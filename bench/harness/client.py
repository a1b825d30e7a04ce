"""Requests to servers. Each thread keeps its connections open, as Grafana and a ruler do. Every failure is an OSError."""

import http.client
import json
import re
import threading
import urllib.parse
from collections.abc import Mapping
from typing import Any

TIMEOUT_SECONDS = 600
REMOTE_WRITE = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
# For a request that must be sent only once, and therefore on a new connection.
NO_KEEP_ALIVE = {"Connection": "close"}


class Connections(threading.local):
    def __init__(self) -> None:
        self.by_address: dict[str, http.client.HTTPConnection] = {}


connections = Connections()


def send(
    url: str, body: bytes | None = None, headers: Mapping[str, str] | None = None, timeout: float = TIMEOUT_SECONDS
) -> tuple[int, bytes]:
    """Sends a GET, or a POST if there is a body; returns the status and the body of the response."""
    _, _, address, path = url.split("/", 3)
    headers = headers or {}
    kept = None if "Connection" in headers else connections.by_address.pop(address, None)
    connection = kept or http.client.HTTPConnection(address)
    connection.timeout = timeout
    if connection.sock:
        connection.sock.settimeout(timeout)
    try:
        connection.request("GET" if body is None else "POST", f"/{path}", body, headers)
        response = connection.getresponse()
        content = response.read()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        if kept and isinstance(error, ConnectionError):
            # The server has closed an idle connection, or was restarted.
            return send(url, body, headers, timeout)
        raise error if isinstance(error, OSError) else OSError(f"{url}: {error!r}")
    if "Connection" in headers:
        connection.close()
    else:
        connections.by_address[address] = connection
    return response.status, content


def get(url: str, body: bytes | None = None, headers: Mapping[str, str] | None = None, timeout: float = TIMEOUT_SECONDS) -> bytes:
    """Returns the body of a response, which must be a success."""
    status, content = send(url, body, headers, timeout)
    if status >= 300:
        raise OSError(f"{url[:200]}: {status} {content[:300].decode(errors='replace')}")
    return content


def api_url(url: str, path: str, **parameters: object) -> str:
    return f"{url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"


def ask(url: str, path: str, **parameters: object) -> Any:
    """Returns the `data` of a response of Prometheus's API."""
    return json.loads(get(api_url(url, path, **parameters)))["data"]


def write(url: str, request: bytes) -> None:
    get(url, request, REMOTE_WRITE)


def metric(url: str, name: str, label: str = "") -> float:
    """Returns the sum of a server's own series that have a name, and some text among their labels."""
    found = re.findall(rf"^{name}({{.*}})? (\S+)$", get(f"{url}/metrics").decode(), re.MULTILINE)
    return sum(float(value) for labels, value in found if label in labels)
