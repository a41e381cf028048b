//! The `Election` service. The leader is the first candidate in a queue, and its key stores the proclaimed value.
//!
//! Errors have the same codes and messages as in etcd.

use futures::{Stream, stream};
use sidecar_etcd_api::etcdserverpb::{RangeRequest, WatchCreateRequest};
use tonic::{Code, Status};

use super::local_client::{LocalClient, created_at, delete, found, put, read};
use super::queue::{First, first_of, until_first};
use crate::protocol::concurrency::{
    CampaignRequest, CampaignResponse, HeaderResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};

pub(super) async fn campaign(client: LocalClient, request: CampaignRequest) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    let First { header, entry } = until_first(client, name.clone(), lease, value).await?;
    let leader = LeaderKey { name, key: entry.key, rev: entry.create_revision, lease: entry.lease };
    Ok(CampaignResponse { header, leader: Some(leader) })
}

pub(super) async fn proclaim(client: &LocalClient, request: ProclaimRequest) -> Result<HeaderResponse, Status> {
    let LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(no_leader_key)?;
    let response = client.transaction(Some(created_at(key.clone(), rev)), vec![put(key, request.value, lease)]).await?;
    if !response.succeeded {
        return Err(Status::unknown("election: not leader"));
    }
    Ok(HeaderResponse { header: response.header })
}

pub(super) async fn resign(client: &LocalClient, request: ResignRequest) -> Result<HeaderResponse, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(no_leader_key)?;
    let response = client.transaction(Some(created_at(key.clone(), rev)), vec![delete(key)]).await?;
    Ok(HeaderResponse { header: response.header })
}

pub(super) async fn leader(client: &LocalClient, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let response = leader_at(client, &request.name, None).await?;
    if response.kv.is_none() {
        return Err(Status::unknown("election: no leader"));
    }
    Ok(response)
}

/// Streams the election's current leader, every later leader, and each value that a leader proclaims.
pub(super) fn observe(
    client: LocalClient,
    request: LeaderRequest,
) -> impl Stream<Item = Result<LeaderResponse, Status>> {
    let observer = Observer { client, name: request.name, watch: None, sent: 0 };
    stream::try_unfold(observer, |mut observer| async { Ok(Some((observer.next().await?, observer))) })
}

struct Observer {
    client: LocalClient,
    name: Vec<u8>,
    /// The watch that detects the next change: on the leader's key, or on all candidates' keys if there is no leader.
    /// `None` before the first read.
    watch: Option<WatchCreateRequest>,
    /// Revision of the last value that the client has received.
    sent: i64,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        let Self { client, name, watch, sent } = self;
        loop {
            let changed = match &*watch {
                Some(watch) => client.repeat(|| client.next_event(vec![watch.clone()])).await?,
                None => None,
            };
            // The read is at the revision of the change, so that no value is skipped.
            let response = match client.repeat(|| leader_at(client, name, changed)).await {
                Err(compacted) if changed.is_some() && compacted.code() == Code::OutOfRange => {
                    *watch = None;
                    continue;
                }
                response => response?,
            };
            let RangeRequest { key, range_end, .. } = match &response.kv {
                Some(leader) => RangeRequest { key: leader.key.clone(), ..RangeRequest::default() },
                None => first_of(name),
            };
            let start_revision = changed.unwrap_or(response.header.unwrap_or_default().revision) + 1;
            *watch = Some(WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() });
            if let Some(leader) = &response.kv
                && std::mem::replace(sent, leader.mod_revision) != leader.mod_revision
            {
                return Ok(response);
            }
        }
    }
}

/// Reads the election's leader at `revision`, or the current leader if `revision` is `None`.
async fn leader_at(client: &LocalClient, name: &[u8], revision: Option<i64>) -> Result<LeaderResponse, Status> {
    let first = RangeRequest { revision: revision.unwrap_or_default(), ..first_of(name) };
    let response = client.transaction(None, vec![read(first)]).await?;
    Ok(LeaderResponse { header: response.header, kv: found(response).next().flatten() })
}

fn no_leader_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}
