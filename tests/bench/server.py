"""An API server's LIST and WATCH over generated objects: `python -m tests.bench.server OBJECTS DIRECTORY`.

It writes as kube-apiserver 1.36 does on the wire: over TLS, in records of 4 kB; lists in chunks of 2 kB and compressed for who asks
for it; each event by itself, at a steady rate. `limit`, `sendInitialEvents`, protobuf and `shardSelector` work.

The kubeconfig is `DIRECTORY/kubeconfig`; its context `plain` does without TLS. Over plain HTTP, at the port that is printed,
`GET /RESOURCE/go?rate=R&count=N` brings N updates at R a second, and `/written` says when each version was sent. Every list forgets
them, since each client is measured from its own list on.
"""

import itertools
import json
import re
import select
import ssl
import subprocess
import sys
import threading
import time
import zlib
from collections.abc import Iterable, Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import parse_qs, urlsplit

from informer._listerwatcher.shard import hash_uid
from tests.bench.objects import (
    FIRST_VERSION,
    PODS,
    PODS_METADATA,
    PODS_PROTOBUF,
    SECRETS,
    WORKLOADS,
    Format,
    uid,
)

_RECORD, _CHUNK, _COMPRESSED_ABOVE = 4096, 2048, 128 * 1024
_DISCOVERY = {
    "/apis": {"groups": [{"name": "bench.example.com", "versions": [{"version": "v1"}]}]},
    "/apis/bench.example.com/v1": {
        "resources": [{"name": "faulty", "kind": "Workload", "namespaced": True, "verbs": ["list"]}]
    },
}
_KUBECONFIG = """
apiVersion: v1
kind: Config
current-context: bench
contexts:
- {{name: bench, context: {{cluster: bench, user: bench}}}}
- {{name: plain, context: {{cluster: plain, user: bench}}}}
users:
- {{name: bench, user: {{}}}}
clusters:
- {{name: bench, cluster: {{server: "https://127.0.0.1:{port}", certificate-authority: "{authority}"}}}}
- {{name: plain, cluster: {{server: "http://127.0.0.1:{plain}"}}}}
"""


class Cluster:
    """So many objects, and the updates of the current run.

    Attributes:
        due: when each update is to be sent.
        written: when it was, by version.
    """

    def __init__(self, objects: int) -> None:
        self.objects, self.version = objects, FIRST_VERSION + objects
        self.due: list[float] = []
        self.written: dict[int, float] = {}
        self._news = threading.Condition()
        self._selected: dict[str, Sequence[int]] = {"": range(objects)}

    def update(self, rate: int, count: int) -> None:
        """Let there be so many more updates."""
        with self._news:
            began = time.time()
            self.due += [began + number / rate for number in range(count)]
            self._news.notify_all()

    def select(self, selector: str) -> Sequence[int]:
        """The numbers of the objects in a `shardSelector`."""
        if selector not in self._selected:
            first, end = (int(bound, 16) for bound in re.findall("0x[0-9a-f]+", selector))
            chosen = [number for number in range(self.objects) if first <= hash_uid(uid(number)) < end]
            self._selected[selector] = chosen
        return self._selected[selector]

    def has_update(self, number: int) -> bool:
        """Whether there is an update of this number, from 1 on; waits a moment for it."""
        with self._news:
            return self._news.wait_for(lambda: len(self.due) >= number, timeout=0.05)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    cluster: ClassVar[Cluster]

    def do_GET(self) -> None:
        """Answer a LIST, a WATCH, `/go` or `/written`."""
        url = urlsplit(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        resource = url.path.rpartition("/")[2]
        if resource == "go":
            self.cluster.update(int(query["rate"]), int(query["count"]))
            self._start({"Content-Length": "0"})
        elif resource == "written":
            body = json.dumps(self.cluster.written).encode()
            self._start({"Content-Length": f"{len(body)}"})
            self._send([body])
        elif url.path in _DISCOVERY:
            body = json.dumps(_DISCOVERY[url.path]).encode()
            self._start({"Content-Length": f"{len(body)}"})
            self._send([body])
        elif resource == "faulty":
            self._list(WORKLOADS, query, bad=self.cluster.objects // 2)
        elif resource not in {"pods", "workloads", "secrets"}:
            self.send_error(404)
        elif query.get("watch", "") in {"1", "true", "True"}:
            self._watch(self._format(resource), query)
        else:
            self._list(self._format(resource), query)

    def _format(self, resource: str) -> Format:
        accept = self.headers["Accept"]
        if resource != "pods":
            return WORKLOADS if resource == "workloads" else SECRETS
        if "protobuf" in accept:
            return PODS_PROTOBUF
        return PODS_METADATA if "PartialObjectMetadata" in accept else PODS

    def _start(self, headers: dict[str, str]) -> None:
        self.send_response(200)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def _list(self, form: Format, query: dict[str, str], bad: int = -1) -> None:
        self.cluster.due.clear()
        selected = self.cluster.select(query.get("shardSelector", ""))
        start, version = int(query.get("continue", "0")), self.cluster.version
        end = min(len(selected), start + int(query.get("limit", len(selected))))
        if query.get("resourceVersion") == "0":  # answered from the watch cache, which has no pages
            end = len(selected)
        meta: dict[str, Any] = {"resourceVersion": f"{version}"}
        if end < len(selected):
            meta |= {"continue": f"{end}", "remainingItemCount": len(selected) - end}
        before, after = form.around(end - start, meta)

        def body() -> Iterator[bytes]:
            yield before
            for number in selected[start:end]:
                item = form.item.fill(number, version)
                yield (form.separator if number != selected[start] else b"") + (_spoil(item) if number == bad else item)
            yield after

        headers = {"Content-Type": form.content_type, "Transfer-Encoding": "chunked"}
        data: Iterable[bytes] = body()
        if "gzip" in self.headers.get("Accept-Encoding", "") and (end - start) * form.item.size > _COMPRESSED_ABOVE:
            headers["Content-Encoding"], data = "gzip", _compress(data)
        self._start(headers)
        chunks = (b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in _cut(data, _CHUNK))
        self._send(itertools.chain(chunks, [b"0\r\n\r\n"]))

    def _watch(self, form: Format, query: dict[str, str]) -> None:
        stream = ";stream=watch" if form is PODS_PROTOBUF else ""
        self._start({"Content-Type": form.content_type + stream, "Transfer-Encoding": "chunked"})
        selected, version = self.cluster.select(query.get("shardSelector", "")), self.cluster.version
        if query.get("sendInitialEvents") == "true":
            self.cluster.due.clear()
            initial = (form.events["ADDED"].fill(number, version) for number in selected)
            self._send(b"%x\r\n%b\r\n" % (len(event), event) for event in initial)
            self._send_event(form.events["BOOKMARK"].fill(0, version))
        sent = 0
        while not select.select([self.connection], [], [], 0)[0]:  # a client that sends something is leaving
            if self.cluster.has_update(sent + 1):
                time.sleep(max(0.0, self.cluster.due[sent] - time.time()))
                sent += 1
                self.cluster.written[version + sent] = time.time()
                self._send_event(form.events["MODIFIED"].fill(selected[sent % len(selected)], version + sent))
        self.close_connection = True

    def _send_event(self, event: bytes) -> None:
        self._send([b"%x\r\n%b\r\n" % (len(event), event)])

    def _send(self, data: Iterable[bytes]) -> None:
        for record in _cut(data, _RECORD):
            self.wfile.write(record)

    def log_message(self, *_: object) -> None:
        """Say nothing of requests."""


def _spoil(workload: bytes) -> bytes:
    """The one bad object of the resource `faulty`, with the faults of the lines in `diagnosis.py`."""
    spoilt = json.loads(workload)
    spoilt["spec"]["nodeDrainTimeout"] = "1hr"
    spoilt["spec"]["containers"][0]["ports"][0]["containerPort"] = "http"
    spoilt["spec"]["containers"][0]["resources"]["limits"]["cpu"] = {"max": "1"}
    return json.dumps(spoilt, separators=(",", ":")).encode()


def _cut(pieces: Iterable[bytes], size: int) -> Iterator[bytes]:
    """The same bytes in pieces of one size; the last may be shorter."""
    held = b""
    for piece in pieces:
        held += piece
        full = len(held) - len(held) % size
        yield from (held[start : start + size] for start in range(0, full, size))
        held = held[full:]
    if held:
        yield held


def _compress(pieces: Iterable[bytes]) -> Iterator[bytes]:
    gzip = zlib.compressobj(level=1, wbits=31)
    yield from map(gzip.compress, pieces)
    yield gzip.flush()


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def handle_error(self, *_: object) -> None:
        """A client that was killed has left in the middle of an answer."""


def _tls(directory: Path) -> ssl.SSLContext:
    certificate, key = directory / "server.crt", directory / "server.key"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 7 -subj /CN=bench"
    names = ["-addext", "subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key]
    subprocess.run([*command.split(), *names], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def main(objects: int, directory: Path) -> None:
    """Serve on free ports of the loopback until killed."""
    _Handler.cluster = Cluster(objects)
    control, api = (_Server(("127.0.0.1", 0), _Handler) for _ in range(2))
    # The handshake belongs to the connection's own thread.
    api.socket = _tls(directory).wrap_socket(api.socket, server_side=True, do_handshake_on_connect=False)
    ports = {"port": api.server_port, "plain": control.server_port}
    (directory / "kubeconfig").write_text(_KUBECONFIG.format(**ports, authority=directory / "server.crt"))
    threading.Thread(target=api.serve_forever, daemon=True).start()
    print(control.server_port, flush=True)
    control.serve_forever()


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]))
