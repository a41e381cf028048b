//! Store clients. `forward` serves a remote group's store locally, `keys` lists and deletes keys, `save` downloads a
//! backup, and `restore` uploads a backup.

pub(crate) mod forward;
pub(crate) mod keys;
pub(crate) mod restore;
pub(crate) mod save;

use tonic::Status;
use tonic::transport::{Channel, Endpoint};

async fn connect(address: &str) -> Result<Channel, Status> {
    let failed = |error: tonic::transport::Error| Status::from_error(Box::new(error));
    Endpoint::from_shared(address.to_owned()).map_err(failed)?.connect().await.map_err(failed)
}

/// Creates a request that has the administrator's token, if there is one.
fn with_token<T>(message: T, token: Option<&str>) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(token) = token.and_then(|token| token.parse().ok()) {
        request.metadata_mut().insert(crate::protocol::calls::ADMINISTRATOR, token);
    }
    request
}
