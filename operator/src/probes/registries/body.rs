//! Reads response bodies from user-specified servers, with limits that protect the operator's memory.

use oci_http::Response;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::oci::root_cause;

/// Responses up to this size do not count against [`SHARED`]. Typical responses are smaller, so servers that exhaust
/// the shared budget cannot block other checks.
const FREE_BYTES: usize = 256 << 10;

/// Memory budget in bytes, shared by all larger responses. The chart gives the operator 256 MiB.
static SHARED: Semaphore = Semaphore::const_new(32 << 20);

/// A response body. It holds its share of the memory budget until it is dropped.
pub(super) struct Body {
    pub(super) bytes: Vec<u8>,
    _shares: Vec<SemaphorePermit<'static>>,
}

/// Reads a body of at most `mib_max` MiB. The error is a message for the user, in which `what` describes the body.
pub(super) async fn read(mut response: Response, what: &str, mib_max: usize) -> Result<Body, String> {
    let mut bytes = Vec::new();
    let mut shares = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        let length = bytes.len() + chunk.len();
        if length > mib_max << 20 {
            return Err(format!("its {what} is larger than {mib_max} MiB"));
        }
        while length > (shares.len() + 1) * FREE_BYTES {
            let share = SHARED.try_acquire_many(u32::try_from(FREE_BYTES).expect("the size is small"));
            shares.push(share.map_err(|_| format!("its {what} is large, and other large responses are being read"))?);
        }
        bytes.extend(chunk);
    }
    Ok(Body { bytes, _shares: shares })
}
