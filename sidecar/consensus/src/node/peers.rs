//! Handles the requests of other members.

use std::io;
use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver;
use sidecar_store::access::Use;
use sidecar_store::charter::{Charter, Trust};
use sidecar_util::Hotkey;

use crate::node::inner::Inner;
use crate::rpc::guard;
use crate::rpc::messages::Appended;
use crate::rpc::wire::{
    Details, Hello, Lane, PeerRefusal, PeerRequest, ReplyBody, RequestBody, SNAPSHOT_BYTES_MAX, SnapshotChunk,
};
use crate::storage::snapshot::Snapshot;
use crate::types::type_config::Vote;

impl Inner {
    pub(super) async fn handle(&self, request: PeerRequest, from: Option<Hotkey>) -> Result<ReplyBody, PeerRefusal> {
        let link = self.link()?;
        let me = link.disk.identity();
        {
            let server = self.raft.server_metrics();
            let server = server.borrow_watched();
            guard::check(&request, from, &me, server.membership_config.membership(), &link.directory)?;
        }
        if request.lane() != Lane::Control && *link.disk.log.full().borrow() && self.trust(&me.hotkey) == Trust::Learner
        {
            return Err(PeerRefusal::VolumeFull);
        }
        if matches!(request.body, RequestBody::Append(_) | RequestBody::Snapshot(_)) {
            if self.obstacles.lock().too_small.is_some() {
                return Err(PeerRefusal::TooSmall);
            }
            let bound = link.disk.bind(request.incarnation, false).await.map_err(|error| stopped(&error))?;
            if !bound {
                return Err(PeerRefusal::OtherIncarnation);
            }
        }
        match request.body {
            RequestBody::Hello => {
                let initialized = self.raft.is_initialized().await.map_err(|error| stopped(&error))?;
                Ok(ReplyBody::Hello(Hello {
                    hotkey: me.hotkey,
                    node_id: me.node_id,
                    incarnation: me.incarnation,
                    initialized,
                    timing: self.timing.profile,
                    details: Details {
                        version: sidecar_store::VERSION,
                        replica: self.id.replica,
                        netuid: Some(link.netuid),
                    },
                }))
            }
            RequestBody::Ping => Ok(ReplyBody::Pong),
            RequestBody::Append(append) => {
                guard::check_entries(&append, &link.disk.log)?;
                let result = self.raft.append_entries(append).await.map_err(|error| stopped(&error))?;
                let response = Appended::from(result);
                if let Some(faults) = request.faults
                    && !matches!(response, Appended::HigherVote(_))
                {
                    *link.performance.faults.lock() = faults;
                }
                Ok(ReplyBody::Append(response))
            }
            RequestBody::Vote(candidacy) => {
                guard::check_term(candidacy.vote, self.term())?;
                let vote = self.transfers.authorise(candidacy, self.timing.heartbeat).await;
                self.raft.vote(vote).await.map(ReplyBody::Vote).map_err(|error| stopped(&error))
            }
            RequestBody::PreVote(candidacy) => {
                guard::check_term(candidacy.vote, self.term())?;
                let vote = candidacy.into_ordinary_request();
                self.raft.pre_vote(vote).await.map(ReplyBody::Vote).map_err(|error| stopped(&error))
            }
            RequestBody::Snapshot(chunk) => self.take_chunk(chunk).await,
            RequestBody::TransferLeader(transfer, reason) => {
                let followed = self.raft.server_metrics().borrow_watched().vote;
                self.transfers.announce(&transfer, reason, &followed)?;
                if let Some(faults) = request.faults {
                    *link.performance.faults.lock() = faults;
                }
                let handled = self.raft.handle_transfer_leader(transfer).await;
                handled.map(ReplyBody::TransferLeader).map_err(|error| stopped(&error))
            }
            RequestBody::Propose { leader, proposals } => {
                Ok(ReplyBody::Proposed { refused: self.append_all((from, request.from), leader, proposals).await })
            }
            RequestBody::ReadIndex => Ok(ReplyBody::ReadIndex(self.read_index().await)),
            RequestBody::Lease { id, renew: true } if from.is_some_and(|from| !self.may_renew(&from, id)) => {
                Ok(ReplyBody::Lease(Ok(None)))
            }
            RequestBody::Lease { id, renew } => Ok(ReplyBody::Lease(self.lease_of_leader(id, renew).await)),
            RequestBody::Progress => Ok(ReplyBody::Progress(self.progress())),
            RequestBody::Charter => {
                Ok(ReplyBody::Charter(self.directory.charter().map(|charter| Charter::clone(&charter))))
            }
            RequestBody::MayRollBack => Ok(ReplyBody::MayRollBack(link.trial.borrow().may_roll_back)),
            RequestBody::Outdated(leader) => self.stop_as_outdated(leader).await,
        }
    }

    /// Stops taking part in the group, unless a later leader or candidate has replaced the sender. The shutdown then
    /// sets the files aside.
    async fn stop_as_outdated(&self, leader: Vote) -> Result<ReplyBody, PeerRefusal> {
        let own = self.raft.server_metrics().borrow_watched().vote;
        if own.leader_id > leader.leader_id {
            return Ok(ReplyBody::Append(Appended::HigherVote(own)));
        }
        self.is_outdated.store(true, Ordering::Relaxed);
        self.raft.shutdown().await.map_err(|error| stopped(&error))?;
        Err(PeerRefusal::Stopped("its disk is outdated".into()))
    }

    /// Returns whether `sender` may renew a store lease. Members that may vote can renew any lease, on behalf of their
    /// clients. Other members can renew only their own.
    fn may_renew(&self, sender: &Hotkey, lease: i64) -> bool {
        let is_own = || self.replica.read_state(|state| state.judge(&sender.to_string(), &[Use::Lease(lease)]).is_ok());
        self.trust(sender) > Trust::Learner || is_own()
    }

    async fn take_chunk(&self, chunk: SnapshotChunk) -> Result<ReplyBody, PeerRefusal> {
        if chunk.total > SNAPSHOT_BYTES_MAX {
            return Err(PeerRefusal::SnapshotSize(chunk.total));
        }
        let (snapshot_receiver, vote, meta) = (self.snapshot_receiver.clone(), chunk.vote, chunk.meta.clone());
        // openraft would treat an invalid snapshot as a disk error and stop.
        let receive = move || match snapshot_receiver.put(&chunk)? {
            Ok(mut snapshot) => snapshot.check().map(|()| Ok(snapshot)),
            Err(next) => Ok(Err(next)),
        };
        let received = tokio::task::spawn_blocking(receive).await.map_err(io::Error::other).flatten();
        match received {
            Ok(Ok(snapshot)) => {
                let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
                installed.map(ReplyBody::SnapshotDone).map_err(|error| stopped(&error))
            }
            Ok(Err(next)) => Ok(ReplyBody::SnapshotMore(next)),
            Err(error) => {
                tracing::warn!(%error, "cannot receive a snapshot");
                Ok(ReplyBody::SnapshotMore(0))
            }
        }
    }
}

fn stopped(error: &impl std::error::Error) -> PeerRefusal {
    PeerRefusal::Stopped(error.to_string())
}
