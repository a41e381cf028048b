//! Extrinsics that are signed by a Python keypair.

mod watch;

use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sidecar_metagraph::extrinsics::{Executed, Unsigned};
use sidecar_metagraph::{ChainConnection, ChainSource as _};
use sidecar_util::{CryptoType, Hotkey};

use crate::errors::{ArgumentError, of_call};
pub(crate) use watch::{WaitEnd, Watch};

/// Shortest block time for pauses and time limits. Development chains declare milliseconds.
const BLOCK_TIME_MIN: Duration = Duration::from_millis(250);

/// Time after which the chain usually has a new block.
pub(crate) fn block_time(connection: &ChainConnection) -> Duration {
    connection.block_time().unwrap_or_default().max(BLOCK_TIME_MIN)
}

/// An extrinsic without its signature.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct UnsignedExtrinsic {
    pub(crate) account: Hotkey,
    pub(crate) unsigned: Unsigned,
}

#[pymethods]
impl UnsignedExtrinsic {
    /// The bytes to sign.
    #[getter]
    fn payload<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        let payload = self.unsigned.payload().map_err(|error| of_call(py, error.into(), &[]))?;
        Ok(PyBytes::new(py, &payload))
    }

    /// The signed extrinsic and its hash. `crypto_type` is the number of the algorithm in wallet files.
    fn sign<'py>(&self, py: Python<'py>, signature: &[u8], crypto_type: u8) -> PyResult<(Bound<'py, PyBytes>, String)> {
        let crypto = CryptoType::parse(&crypto_type.to_string()).ok_or_else(|| {
            ArgumentError::new_err(format!(
                "keypair: crypto type `{crypto_type}` is not supported: use 1 (sr25519) or 0 (ed25519)"
            ))
        })?;
        let signature = signature.try_into().map_err(|_| {
            ArgumentError::new_err(format!("signature: `{}` bytes are not a signature: use 64 bytes", signature.len()))
        })?;
        let signed =
            self.unsigned.sign(&self.account, crypto, signature).map_err(|error| of_call(py, error.into(), &[]))?;
        Ok((PyBytes::new(py, &signed.bytes), signed.hash.to_string()))
    }
}

/// An extrinsic in a block.
#[derive(IntoPyObject)]
pub(crate) struct ExecutedFields {
    block_number: u64,
    block_hash: String,
    finalized: bool,
    /// Pallet, name and fields of each event.
    events: Vec<(String, String, String)>,
    /// Pallet, name and description of the error, if the call failed.
    error: Option<(String, String, String)>,
}

impl From<Executed> for ExecutedFields {
    fn from(Executed { receipt, failure }: Executed) -> Self {
        Self {
            block_number: receipt.block,
            block_hash: receipt.block_hash.to_string(),
            finalized: receipt.finalized,
            events: receipt.events.into_iter().map(|event| (event.pallet, event.name, event.fields)).collect(),
            error: failure.map(|failure| (failure.pallet, failure.name, failure.docs)),
        }
    }
}
