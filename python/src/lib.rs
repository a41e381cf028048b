//! Native core of the Python package `mycelium`. It converts values and manages connections, and contains no other
//! logic.
//!
//! - `auth` signs and verifies requests between peers, and `keys` holds keypairs.
//! - `chain` reads a chain through `sidecar_metagraph`, over a persistent `connection`.
//! - `extrinsic` handles extrinsics that a Python keypair signs, and `submission` submits weights with a journal.
//! - `sidecar` is the client for the pod's sidecar, and `store` is the client for the store.
//! - `convert` converts neurons to Python values, and `errors` creates exceptions.
//! - `runtime` runs futures without blocking other Python threads, and `call` lets asyncio await them. `exit` and
//!   `fork` let the process exit or fork safely meanwhile.

mod auth;
mod call;
mod chain;
mod connection;
mod convert;
mod errors;
mod exit;
mod extrinsic;
mod fork;
mod keys;
mod runtime;
mod sidecar;
mod store;
mod submission;

/// Native core of `mycelium`. This module is private.
#[pyo3::pymodule]
mod _native {
    use pyo3::prelude::*;

    #[pymodule_export]
    use crate::auth::{
        RequestClaim, RequestReceiver, SymmetricKey, btauth_headers, encrypted_headers, new_nonce, new_private_key,
        offer_key, plain_headers,
    };
    #[pymodule_export]
    use crate::call::{Call, Inbox};
    #[pymodule_export]
    use crate::chain::{ChainClient, ChainHeads, endpoint_url};
    #[pymodule_export]
    use crate::extrinsic::UnsignedExtrinsic;
    #[pymodule_export]
    use crate::keys::{SecretKey, decode_address, encode_address, ethereum_address, new_phrase, phrase_seed, verify};
    #[pymodule_export]
    use crate::runtime::{CancelToken, alive_tasks};
    #[pymodule_export]
    use crate::sidecar::{SidecarClient, SidecarEvents};
    #[pymodule_export]
    use crate::store::{StoreClient, StoreLease, StoreWatch};
    #[pymodule_export]
    use crate::submission::submit_weights;

    /// Whether an IP address can be reached on the internet.
    #[pyfunction]
    fn is_public_ip(ip: std::net::IpAddr) -> bool {
        sidecar_util::is_public_ip(ip)
    }

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        crate::exit::register(module.py())?;
        crate::runtime::register(module.py())?;
        module.add("__version__", env!("CARGO_PKG_VERSION"))
    }
}
