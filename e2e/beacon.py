#!/usr/bin/env python3
"""Lets the Bittensor libraries below a directory encrypt for the development chain: `beacon.py DIRECTORY`.

Their native modules contain the key of the public drand beacon, whose signatures only the internet has. This script
replaces the key. The public chain cannot reveal the commits of a changed library, so use it only for tests.
"""

import sys
from pathlib import Path

PUBLIC_KEY = (
    b"83cf0f2896adee7eb8b5f01fcad3912212c437e0073e911fb90022d3e760183c8c4b450b6a0a6c3ac6a5776a2d106451"
    b"0d1fec758c921cc22b0e17e63aaf4bcb5ed66304de9cf809bd274ca73bab4af5a6e9c76a4bc09e76eae8991ef5ece45a"
)
# `Drand.BeaconConfig` of the development chain.
DEVCHAIN_KEY = (
    b"a89441eb7a9b00f9017eb3c35163dd568aab37033754d1e53d0244d98bdf39e383225103311af4b1d5057ab178afdf9f"
    b"12dccc2851b187ba104790b10d4192b4b7b7142a0da0f89fe2ba9a057beeb3a1d7141314785757517ec915e3ff637d7e"
)


def main(directory: Path) -> None:
    """Replace the key in each native module that has it."""
    for library in sorted(directory.glob("**/bittensor*/*.so")):
        content = library.read_bytes()
        if PUBLIC_KEY in content:
            # The file can be a hard link into the cache of an installer, which other environments share.
            changed = library.with_suffix(".new")
            changed.write_bytes(content.replace(PUBLIC_KEY, DEVCHAIN_KEY))
            changed.chmod(library.stat().st_mode)
            changed.replace(library)
            print(f"changed {library}")


if __name__ == "__main__":
    if len(sys.argv) != 2 or not Path(sys.argv[1]).is_dir():
        sys.exit("usage: beacon.py DIRECTORY, such as a virtual environment for tests")
    main(Path(sys.argv[1]))
