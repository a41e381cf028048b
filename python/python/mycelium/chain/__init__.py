"""Fiber's interface to a chain. Apart from the decoded values in the guide, it differs from Fiber in these ways.

Connections:

- Exceptions come from `mycelium.errors`, in place of `SubstrateRequestException` and `tenacity.RetryError`. A block or
  constant that does not exist raises `ChainError` instead of returning `None`.
- `query_map` reads the whole map at once, so `records` has every entry. `last_key` can only be passed as `start_key`.
- `query` does not accept `subscription_handler`, `raw_storage_key` or `reuse_block_hash`. Use `follow_value` to
  subscribe. Block methods do not accept `include_author`, and the second argument of `subscribe_block_headers` is
  `finalized_only`.
- Extrinsics expire after 64 blocks unless you set `era`, and tips are not supported.
- A receipt without a block has `is_success` set to `None`. In a pod without a private key, `triggered_events` is
  empty, so use `get_events`.
- These are missing: `metadata`, `get_metadata_*`, `get_type_*`, `get_payment_info`, receipts for past extrinsics, and
  `properties`, `name`, `version` and `token_*`, which `rpc_request` replaces. So are the functions that Fiber 2.2
  removed: `type_registries`, `_query_runtime_api` and `create_scale_object_from_scale_bytes`.

Functions:

- `get_raw_commitment` returns `None` for a field without raw bytes, so a miner's commitment cannot crash your loop.
- `set_commitment` waits for the block if the commitment might fail there.
- `Keypair("0x...")` has an SS58 address in `ss58_address`.
- A miner starts even if the chain is unreachable, with the neurons in `nodes.json`. `LOAD_OLD_NODES=false` is honoured.

Requests, in `mycelium.validator`, `mycelium.miner` and `mycelium.encrypted`:

- The client limits the time and size of a response, as `mycelium.auth.Btauth` does.
- A nonce is never accepted twice, even by different workers. A miner rejects requests that were signed for another one,
  and answers malformed requests with a status from 400 to 422.
- A miner keeps the 256 most recently used symmetric keys of each validator, in a file that only your user can read.

Dependencies:

- The extra `full` excludes cryptography 51 and later, in which `fernet_to_symmetric_key` cannot read a key. To use such
  a version, install FastAPI, httpx, uvicorn and python-dotenv yourself, and use `mycelium.encrypted.utils.new_fernet`.
- substrate-interface, async-substrate-interface, scalecodec, tenacity, netaddr and colorama are not installed.
"""
