&[
    ("sitecustomize.py", include_str!("src/sitecustomize.py")),
    ("mycelium_hook/__init__.py", include_str!("src/mycelium_hook/__init__.py")),
    ("mycelium_hook/connection.py", include_str!("src/mycelium_hook/connection.py")),
    ("mycelium_hook/encoded.py", include_str!("src/mycelium_hook/encoded.py")),
    ("mycelium_hook/extrinsics.py", include_str!("src/mycelium_hook/extrinsics.py")),
    ("mycelium_hook/keypairs.py", include_str!("src/mycelium_hook/keypairs.py")),
    ("mycelium_hook/libraries.py", include_str!("src/mycelium_hook/libraries.py")),
    ("mycelium_hook/locations.py", include_str!("src/mycelium_hook/locations.py")),
    ("mycelium_hook/reports.py", include_str!("src/mycelium_hook/reports.py")),
    ("mycelium_hook/rpc.py", include_str!("src/mycelium_hook/rpc.py")),
    ("mycelium_hook/sidecar.py", include_str!("src/mycelium_hook/sidecar.py")),
    ("mycelium_hook/wallet.py", include_str!("src/mycelium_hook/wallet.py")),
]
