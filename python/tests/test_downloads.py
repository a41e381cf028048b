"""`download` against servers that a miner controls, all on loopback."""

import json
import socket
import socketserver
import ssl
import threading
import time
from contextlib import contextmanager, suppress

import pytest

from certificates import write_certificates
from mycelium import downloads
from mycelium.downloads import download, link
from mycelium.errors import ArgumentError, DownloadError

CONTENT = b"result" * 1000
OK = b"HTTP/1.1 200 OK\r\n"
SLOW_TO_DECODE = b"Content-Type: multipart/mixed; boundary*0*=punycode''" + b"".join(
    b"9" * 60_000 + b";\r\n boundary*%d*=" % number for number in range(1, 90)
)


@contextmanager
def server(*responses, endless=b"", pause=0.0, host="127.0.0.1", tls=None):
    """Send the next response to each request, and then `endless` until the client leaves. Yield the URL."""
    waiting = list(responses)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), tls.wrap_socket(self.request, server_side=True) if tls else self.request as client:
                client.recv(65536)
                client.sendall(waiting.pop(0))
                while endless:
                    client.sendall(endless)
                    time.sleep(pause)

    with socketserver.ThreadingTCPServer((host, 0), Handler) as listening:
        threading.Thread(target=listening.serve_forever, args=[0.01]).start()
        try:
            yield f"http://{host}:{listening.server_address[1]}/file?signature=1"
        finally:
            listening.shutdown()


@pytest.fixture(autouse=True)
def _one_public_address(monkeypatch):
    """Treat 127.0.0.1 as the internet. `test_work.py` downloads on a local chain."""
    monkeypatch.delenv("MYCELIUM_SOCKET", raising=False)
    is_public = downloads.is_public_ip
    monkeypatch.setattr(downloads, "is_public_ip", lambda ip: ip == "127.0.0.1" or is_public(ip))


def failure(answer, deadline=30):
    with pytest.raises(DownloadError) as raised:
        download(answer, max_bytes=len(CONTENT), deadline=deadline)
    assert len(str(raised.value)) < 500
    return raised.value.reason


def redirect(location):
    return f"HTTP/1.1 302 Found\r\nLocation: {location}\r\n\r\n".encode()


@pytest.mark.parametrize(
    "response",
    [
        OK + b"\r\n" + CONTENT,
        OK + b"Content-Length: 6000\r\n\r\n" + CONTENT,
        OK + b"Transfer-Encoding: chunked\r\n\r\n" + b"6\r\nresult\r\n" * 1000 + b"0\r\n\r\n",
    ],
    ids=["until the end", "with a length", "in chunks"],
)
def test_file_is_downloaded_after_a_redirect(response):
    with server(redirect("/moved"), response) as url:
        assert download(link(url, CONTENT), max_bytes=len(CONTENT), deadline=30) == CONTENT


@pytest.mark.parametrize(
    ("start", "endless", "reason"),
    [
        (OK + b"\r\n" + CONTENT, b"x" * 65536, "mismatch"),
        (OK + b"\r\n" + CONTENT[::-1], b"", "mismatch"),
        (OK + b"Content-Length: 99999999999\r\n\r\n", b"x" * 65536, "mismatch"),
        (OK + b"Transfer-Encoding: chunked\r\n\r\n-1\r\n", b"x" * 65536, "unavailable"),
        (OK, b"Header: x\r\n" * 100, "unavailable"),
        (OK + b"Content-Type: message/rfc822\r\r" * 1500 + b"\r\n\r\n", b"", "unavailable"),
        (OK + SLOW_TO_DECODE + b"\r\n\r\n", b"", "unavailable"),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", b"", "unavailable"),
        (b"\xff" * 100_000, b"", "unavailable"),
        (redirect("file:///etc/passwd"), b"", "invalid_link"),
        (redirect("http://["), b"", "unavailable"),
    ],
    ids=range(11),
)
def test_hostile_response_is_an_error(start, endless, reason):
    with server(start, endless=endless) as url:
        assert failure(link(url, CONTENT)) == reason


@pytest.mark.parametrize("start", [b"HTTP/1.1 200 ", OK + b"Header: ", OK + b"\r\n"], ids=["status", "header", "body"])
def test_deadline_ends_a_trickle(start):
    with server(start, endless=b"x", pause=0.05) as url:
        assert failure(link(url, CONTENT), deadline=0.5) == "timeout"


def test_deadline_ends_a_lookup(monkeypatch):
    is_over = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: is_over.wait() and [])
    assert failure(link("http://miner.invalid/", CONTENT), deadline=0.1) == "timeout"
    is_over.set()


@pytest.mark.parametrize("is_trusted", [True, False])
def test_https_needs_a_valid_certificate(tmp_path, monkeypatch, is_trusted):
    write_certificates(tmp_path)
    tls, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    client.load_verify_locations(tmp_path / "ca.pem")
    if is_trusted:
        monkeypatch.setattr(downloads, "_tls", lambda: client)
    with server(OK + b"Content-Length: 6000\r\n\r\n" + CONTENT, tls=tls) as url:
        answer = link(url.replace("http", "https"), CONTENT)
        if is_trusted:
            assert download(answer, max_bytes=len(CONTENT), deadline=30) == CONTENT
        else:
            assert failure(answer) == "unavailable"


def test_redirects_end():
    with server(*[redirect("/again")] * 10) as url:
        assert failure(link(url, CONTENT)) == "unavailable"


def test_local_address_is_refused_in_any_spelling_and_after_a_redirect():
    with server(OK + b"\r\n" + CONTENT, host="127.0.0.2") as local, server(redirect(local)) as public:
        others = [local.replace("127.0.0.2", host) for host in ("2130706434", "0x7f.2", "[::ffff:127.0.0.2]")]
        for url in (local, public, *others):
            assert failure(link(url, CONTENT)) == "private_address"


def test_private_ranges_are_not_public():
    private = ["10.43.0.1", "192.168.1.1", "169.254.0.1", "100.64.0.1", "::1", "fd00::1", "64:ff9b::a00:1"]
    assert [ip for ip in [*private, "1.2.3.4"] if downloads.is_public_ip(ip)] == ["1.2.3.4"]


def test_miner_learns_that_its_url_cannot_be_downloaded():
    with pytest.raises(ArgumentError, match="url: `'bucket/result'`"):
        link("bucket/result", CONTENT)


def test_answer_that_is_no_link_is_an_error():
    valid = json.loads(link("http://127.0.0.1:99999/", CONTENT))
    invalid = [json.dumps(valid | change) for change in ({"size": -1}, {"url": "/etc/passwd"})]
    for answer in (b"", b"\xff", b"[" * 60_000, b"null", *invalid):
        assert failure(answer) == "invalid_link"
    assert failure(json.dumps(valid | {"size": 10**30})) == "too_large"
    assert failure(json.dumps(valid)) == "unavailable"
