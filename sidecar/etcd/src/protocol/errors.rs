//! etcd's errors. Clients compare their codes and texts.

use sidecar_consensus::RequestError;
use tonic::Status;

/// Adds a metadata entry to an etcd error. Details cannot go into the error's text, because clients compare it.
pub(crate) fn with_data(mut status: Status, name: &'static str, value: &str) -> Status {
    if let Ok(value) = value.parse() {
        status.metadata_mut().insert(name, value);
    }
    status
}

pub(crate) fn no_token() -> Status {
    Status::invalid_argument("etcdserver: user name is empty")
}

/// Returns etcd's error for an invalid token, for example after a restart of the store. Clients then log in again.
pub(crate) fn invalid_token() -> Status {
    Status::unauthenticated("etcdserver: invalid auth token")
}

pub(crate) fn wrong_password() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

/// Converts an error to the status that etcd would return. Clients retry a request if it cannot have changed anything.
pub(crate) fn failure(error: RequestError) -> Status {
    match error {
        RequestError::NoLeader => Status::unavailable("etcdserver: no leader"),
        RequestError::TimedOut => Status::unavailable("etcdserver: request timed out"),
        RequestError::Stopped => Status::unavailable("etcdserver: server stopped"),
        RequestError::NotSigned => {
            Status::unavailable("the hotkey cannot sign for the store: the log of the sidecar has the reason")
        }
        RequestError::Denied => Status::permission_denied("etcdserver: permission denied"),
        RequestError::TooManyRequests => Status::resource_exhausted("etcdserver: too many requests"),
    }
}

/// Returns whether a request was refused as "too many requests". Such a request had no effect.
pub(crate) fn is_above_rate(error: &Status) -> bool {
    error.message() == "etcdserver: too many requests"
}

/// Returns the message for a watch that a connection cannot open, because it already has `max` of them.
pub(crate) fn too_many_watches(max: usize) -> String {
    format!("too many watches: a connection can have {max}, so close the ones that you no longer read")
}

/// Returns the error for a change from outside the group that was not sent in a signed envelope.
pub(crate) fn not_signed() -> Status {
    Status::failed_precondition("the change is not signed: connect with `mycelium-sidecar store connect`")
}
