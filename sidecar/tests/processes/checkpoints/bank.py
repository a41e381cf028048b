"""A busy SQLite writer, and the check of its database.

Usage: `bank.py write FILE JOURNAL_MODE SYNCHRONOUS`, `bank.py check FILE`.

Each transaction moves money between accounts on distant pages, so a torn copy has a wrong sum.
"""

import secrets
import sqlite3
import sys

ACCOUNTS = 2000


def write(path: str, journal_mode: str, synchronous: str) -> None:
    database = sqlite3.connect(path, timeout=60)
    database.executescript(f"PRAGMA journal_mode = {journal_mode}; PRAGMA synchronous = {synchronous};")
    database.execute("PRAGMA journal_size_limit = 4000000")
    database.execute("CREATE TABLE accounts (id INTEGER PRIMARY KEY, money INTEGER, moves INTEGER, padding BLOB)")
    database.execute("CREATE INDEX by_money ON accounts (money)")
    database.executemany("INSERT INTO accounts VALUES (?, 0, 0, zeroblob(2000))", [(i,) for i in range(ACCOUNTS)])
    database.commit()
    sys.stdout.write("ready\n")
    sys.stdout.flush()
    while True:
        for amount in (5, -3, -2, 7, -7):
            move = "UPDATE accounts SET money = money + ?, moves = moves + 1 WHERE id = ?"
            database.execute(move, (amount, secrets.randbelow(ACCOUNTS)))
        database.commit()


def check(path: str) -> None:
    """Prints the number of transactions."""
    database = sqlite3.connect(path)
    integrity = database.execute("PRAGMA integrity_check").fetchall()
    count, money, moves = database.execute("SELECT count(*), sum(money), sum(moves) FROM accounts").fetchone()
    if (integrity, count, money, moves % 5) != ([("ok",)], ACCOUNTS, 0, 0):
        sys.exit(f"inconsistent: {integrity[:3]}, {count} accounts, sum {money}, {moves} moves")
    sys.stdout.write(str(moves // 5))


if sys.argv[1] == "write":
    write(*sys.argv[2:])
else:
    check(*sys.argv[2:])
