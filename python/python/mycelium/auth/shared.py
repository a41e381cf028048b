"""Nonces and keys that the worker processes of one server share, in a file of SQLite."""

import os
import sqlite3
import tempfile
import threading
import time
from pathlib import Path

from mycelium import _native

# Seconds for which a symmetric key is valid, as in Fiber.
_KEY_TTL_S = 5 * 3600

# Seconds between two removals of expired rows.
_CLEANUP_S = 60

_TABLES = """
create table if not exists nonces (sender text, nonce text, expires real, primary key (sender, nonce)) without rowid;
create table if not exists keys (sender text, uuid text, key text, expires real, primary key (sender, uuid))
  without rowid;
create table if not exists own (name text primary key, value text) without rowid;
"""


class SharedState:
    """What the processes with one hotkey share. Only their user can read the file."""

    def __init__(self, hotkey: str, folder: str | os.PathLike[str] | None) -> None:
        path = Path(folder) if folder is not None else default_folder()
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        owner = path.stat()
        if owner.st_uid != os.getuid() or owner.st_mode & 0o077:
            raise PermissionError(f"state: other users can read `{path}`: choose a directory of your own (mode 0700)")
        self._path = path / f"auth-{hotkey}.sqlite"
        self._lock = threading.Lock()
        self._database: tuple[int, sqlite3.Connection] | None = None
        self._next_cleanup = 0.0

    def remember(self, sender: str, nonce: str, valid_for: float) -> bool:
        """Store a nonce. Returns `False` if a process has stored it before."""
        now = time.time()
        with self._lock:
            database = self._open()
            if now >= self._next_cleanup:
                self._next_cleanup = now + _CLEANUP_S
                database.execute("delete from nonces where expires < ?", [now])
                database.execute("delete from keys where expires < ?", [now])
            stored = database.execute("insert or ignore into nonces values (?, ?, ?)", [sender, nonce, now + valid_for])
            return stored.rowcount == 1

    def forget(self, sender: str, nonce: str) -> bool:
        """Remove a nonce. Returns `False` if it is not stored."""
        with self._lock:
            removed = self._open().execute("delete from nonces where sender = ? and nonce = ?", [sender, nonce])
            return removed.rowcount == 1

    def key(self, sender: str, uuid: str) -> str | None:
        """Return a symmetric key that a process has accepted."""
        query = "select key from keys where sender = ? and uuid = ? and expires > ?"
        with self._lock:
            row = self._open().execute(query, [sender, uuid, time.time()]).fetchone()
        return None if row is None else str(row[0])

    def add_key(self, sender: str, uuid: str, key: str) -> None:
        """Store a symmetric key."""
        with self._lock:
            self._open().execute(
                "insert or replace into keys values (?, ?, ?, ?)", [sender, uuid, key, time.time() + _KEY_TTL_S]
            )

    def private_key(self) -> str:
        """Return the RSA key of all processes in PEM format. The first process creates it."""
        with self._lock:
            database = self._open()
            row = database.execute("select value from own where name = 'rsa'").fetchone()
            if row is None:
                database.execute("insert or ignore into own values ('rsa', ?)", [_native.new_private_key()])
                row = database.execute("select value from own where name = 'rsa'").fetchone()
        return str(row[0])

    def _open(self) -> sqlite3.Connection:
        """Return the connection of this process. SQLite does not allow a forked process to use that of its parent."""
        if self._database is None or self._database[0] != os.getpid():
            os.close(os.open(self._path, os.O_CREAT | os.O_RDWR, 0o600))
            database = sqlite3.connect(self._path, timeout=10, isolation_level=None, check_same_thread=False)
            # A lost file costs one key exchange for each sender, so the disk need not be involved.
            database.executescript("pragma journal_mode = wal; pragma synchronous = off;" + _TABLES)
            self._database = (os.getpid(), database)
        return self._database[1]


def default_folder() -> Path:
    """Return a directory of this user that the system empties at the next start."""
    runtime = os.environ.get("XDG_RUNTIME_DIR")
    return Path(runtime) / "mycelium" if runtime else Path(tempfile.gettempdir()) / f"mycelium-{os.getuid()}"
