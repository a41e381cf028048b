"""Stands for a subnet owner's git server and for the package index: `forge.py DIRECTORY [ADDRESS PORT]`.

It prints its port. `git http-backend` serves the repositories in the directory, with the login USER and PASSWORD unless
their names start with `public`. `/simple/` lists the wheels in `DIRECTORY/wheels`. `/renamed/PATH` redirects to
`/PATH`, and `/moved/PATH` does so with another host name.
"""

from __future__ import annotations

import base64
import os
import subprocess
import sys
import zipfile
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LOGIN = "Basic " + base64.b64encode(b"USER:PASSWORD").decode()


class Handler(SimpleHTTPRequestHandler):
    """Serves the working directory."""

    def do_GET(self) -> None:
        """Choose the service by the first part of the path."""
        first, _, rest = self.path[1:].partition("/")
        if first == "wheels":
            super().do_GET()
        elif first == "simple":
            name = rest.strip("/").replace("-", "_")
            wheels = [wheel for wheel in Path("wheels").iterdir() if wheel.name.lower().startswith(f"{name}-")]
            links = "".join(f'<a href="/{wheel}">{wheel.name}</a>' for wheel in wheels)
            self._respond(HTTPStatus.OK, {"Content-Type": "text/html"}, links.encode())
        elif first in ("renamed", "moved"):
            host = f"localhost:{self.request.getsockname()[1]}" if first == "moved" else self.headers["Host"]
            self._respond(HTTPStatus.MOVED_PERMANENTLY, {"Location": f"http://{host}/{rest}"}, b"")
        else:
            self.do_POST()

    def do_POST(self) -> None:
        """Run git's CGI program."""
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Authorization"] != LOGIN and not self.path.startswith("/public"):
            self._respond(HTTPStatus.UNAUTHORIZED, {"WWW-Authenticate": 'Basic realm="git"'}, b"")
            return
        path, _, query = self.path.partition("?")
        env = {
            **os.environ,
            "GIT_PROJECT_ROOT": str(Path.cwd()),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
        }
        result = subprocess.run(["git", "http-backend"], input=body, env=env, capture_output=True, check=False)  # noqa: S607
        head, _, content = result.stdout.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        self._respond(int(headers.pop("Status", "200")[:3]), headers, content)

    def _respond(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def publish(directory: Path, name: str, version: int) -> None:
    """Add a package to the index. Its one module has the constant `VERSION`."""
    info = f"{name}-{version}.dist-info"
    files = {
        # Python keeps its bytecode while the size and the second of a file stay, and a test installs twice in a second.
        f"{name}.py": f"VERSION = {version}\n" + "\n" * version,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])
    (directory / "wheels").mkdir(exist_ok=True)
    with zipfile.ZipFile(directory / f"wheels/{name}-{version}-py3-none-any.whl", "w") as wheel:
        for path, text in files.items():
            wheel.writestr(path, text)


def serve(directory: str, address: str = "127.0.0.1", port: str = "0") -> None:
    """Serve until the process is ended."""
    os.chdir(directory)
    server = ThreadingHTTPServer((address, int(port)), Handler)
    print(server.server_port, flush=True)
    server.serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
