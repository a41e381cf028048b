//! The queue behind a lock or an election: one `{name}/{lease}` key for each client, in order of creation.
//!
//! Each client waits only for the key before its own, so a release wakes a single client. A client that gives up leaves
//! the queue.

use std::time::Duration;

use sidecar_consensus::RequestError;
use sidecar_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use sidecar_etcd_api::etcdserverpb::watch_create_request::FilterType;
use sidecar_etcd_api::etcdserverpb::{RangeRequest, ResponseHeader, WatchCreateRequest};
use sidecar_etcd_api::mvccpb::KeyValue;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Status;

use super::local_client::{LocalClient, delete, found, modified_at, put, read};
use crate::protocol::errors::failure;

/// Time to live of the lease that is granted to a client that supplies none, in seconds, as in etcd. This lease is
/// never renewed.
const DEFAULT_TTL_S: i64 = 60;

/// Time limit for leaving the queue during an outage. After that, the key remains until its lease expires.
const LEAVE_TIMEOUT: Duration = Duration::from_mins(10);

/// The key of the client at the front of a queue, which holds the lock or leads the election.
pub(super) struct First {
    pub(super) header: Option<ResponseHeader>,
    /// The client's key, without its value.
    pub(super) entry: KeyValue,
}

/// Returns a request that reads the oldest key in the queue of the lock or election `name`.
pub(super) fn first_of(name: &[u8]) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat(),
        // The byte after the slash.
        range_end: [name, b"0"].concat(),
        limit: 1,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        ..RangeRequest::default()
    }
}

/// Joins the queue of a lock or election, and waits until all earlier keys are gone. A lease that is already in the
/// queue keeps its place.
///
/// # Cancel safety
/// The work runs in a separate task, which removes the key if this future is dropped.
pub(super) async fn until_first(
    client: LocalClient,
    name: Vec<u8>,
    lease: i64,
    value: Vec<u8>,
) -> Result<First, Status> {
    let (mut caller, result) = oneshot::channel();
    tokio::spawn(async move {
        let (place, is_first) = match Place::join(client, name, lease, value).await {
            Ok(joined) => joined,
            Err(error) => return drop(caller.send(Err(error))),
        };
        // A repeated call must not release what an earlier one has acquired.
        let was_first_before = is_first && place.entry.version > 1;
        let header = if is_first {
            Ok(place.joined)
        } else {
            tokio::select! {
                header = place.wait() => header,
                () = caller.closed() => Err(Status::cancelled("the client has given up")),
            }
        };
        let has_failed = header.is_err();
        let is_gone = caller.send(header.map(|header| First { header, entry: place.entry.clone() })).is_err();
        if (has_failed || is_gone) && !was_first_before {
            place.leave().await;
        }
    });
    result.await.unwrap_or_else(|_| Err(failure(RequestError::Stopped)))
}

/// A client's position in the queue of a lock or election.
struct Place {
    client: LocalClient,
    name: Vec<u8>,
    entry: KeyValue,
    /// Header of the response that has written the key.
    joined: Option<ResponseHeader>,
}

impl Place {
    /// Adds the client's key to the queue. Returns its place, and whether that place is at the front.
    async fn join(client: LocalClient, name: Vec<u8>, lease: i64, value: Vec<u8>) -> Result<(Self, bool), Status> {
        let lease = if lease == 0 { client.grant_lease(DEFAULT_TTL_S).await? } else { lease };
        let key = [&name, format!("/{lease:x}").as_bytes()].concat();
        // Unlike etcd, write the key even if it exists. The new revision stops an earlier call's `leave` from deleting
        // it.
        let operations = vec![
            put(key.clone(), value, lease),
            read(RangeRequest { key, keys_only: true, ..RangeRequest::default() }),
            read(RangeRequest { keys_only: true, ..first_of(&name) }),
        ];
        let response = client.transaction(None, operations).await?;
        let (joined, mut found) = (response.header, found(response).flatten());
        let entry = KeyValue { lease, ..found.next().ok_or_else(expired)? };
        let is_first = found.next().is_some_and(|first| first.key == entry.key);
        Ok((Self { client, name, entry, joined }, is_first))
    }

    /// Waits until all earlier keys are gone, and returns the header of the read that shows this.
    async fn wait(&self) -> Result<Option<ResponseHeader>, Status> {
        let Self { client, name, entry, .. } = self;
        let own = RangeRequest { key: entry.key.clone(), keys_only: true, ..RangeRequest::default() };
        let previous = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: entry.create_revision - 1,
            keys_only: true,
            ..first_of(name)
        };
        loop {
            let reads = || client.transaction(None, vec![read(own.clone()), read(previous.clone())]);
            let response = client.repeat(reads).await?;
            let (header, mut found) = (response.header, found(response));
            if found.next().flatten().is_none_or(|own| own.create_revision != entry.create_revision) {
                return Err(expired());
            }
            let Some(previous) = found.next().flatten() else { return Ok(header) };
            let deletion = |key: &[u8]| WatchCreateRequest {
                key: key.to_vec(),
                start_revision: header.unwrap_or_default().revision + 1,
                filters: vec![FilterType::Noput.into()],
                ..WatchCreateRequest::default()
            };
            client.repeat(|| client.next_event(vec![deletion(&previous.key), deletion(&entry.key)])).await?;
        }
    }

    /// Deletes the key, unless a later call with the same lease has taken the place over.
    async fn leave(self) {
        let (client, KeyValue { key, mod_revision, .. }) = (self.client.waiting_for_leader(), self.entry);
        let delete = || client.transaction(Some(modified_at(key.clone(), mod_revision)), vec![delete(key.clone())]);
        if !matches!(timeout(LEAVE_TIMEOUT, client.repeat(delete)).await, Ok(Ok(_))) {
            tracing::info!(key = %key.escape_ascii(), "cannot delete the key of a waiting client: it ends with its lease");
        }
    }
}

/// etcd's error for a client whose key is gone.
fn expired() -> Status {
    Status::unknown("mutex: session is expired")
}
