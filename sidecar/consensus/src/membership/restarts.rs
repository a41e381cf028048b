//! Restarts the voters of a group with several owners one at a time, although no operator can see another owner's pods.
//!
//! A member that is about to be restarted joins a queue in the replicated state. The first member in the queue may
//! restart if the other voters form a majority without it. It leaves the queue when it is back and caught up. If it
//! does not return, the leader removes it from the queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use sidecar_store::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::client::writer::Group;
use crate::state::replica::Replica;
use crate::types::timing::Timing;
use crate::types::type_config::NodeId;

/// The operations that `RestartTask` needs from the local group member.
#[async_trait]
pub(crate) trait Voter: Group {
    /// Returns whether this member has applied every committed change.
    async fn has_log(&self) -> bool;

    /// Returns whether the group would keep its majority without this member. Also true with fewer than three voters,
    /// because such a group can never spare one.
    async fn is_dispensable(&self) -> bool;
}

pub(crate) struct RestartTask {
    pub(crate) member: Arc<dyn Voter>,
    pub(crate) node_id: NodeId,
    pub(crate) replica: Arc<Replica>,
    pub(crate) timing: Timing,
    pub(crate) is_wanted: watch::Receiver<bool>,
    pub(crate) has_turn: Arc<AtomicBool>,
}

impl RestartTask {
    pub(crate) async fn run(mut self) -> Infallible {
        let started = Instant::now();
        while !self.member.has_log().await {
            sleep(self.timing.lease).await;
        }
        loop {
            while self.place().is_some() {
                self.queue(false).await;
            }
            if self.is_wanted.wait_for(|is_wanted| *is_wanted).await.is_err() {
                std::future::pending::<()>().await;
            }
            // Just after a start, the settings can still be those from before the restart.
            sleep(self.timing.settled_after.saturating_sub(started.elapsed())).await;
            self.take_turn().await;
        }
    }

    /// Waits in the restart queue while a restart is wanted. Then sets `has_turn` for a limited time, to signal that
    /// this member may restart. The process usually exits during that time.
    async fn take_turn(&self) {
        while !self.may_restart().await {
            if !*self.is_wanted.borrow() {
                return;
            }
            if self.place().is_none() {
                self.queue(true).await;
            } else {
                sleep(self.timing.membership_interval()).await;
            }
        }
        let (since, time) = (Instant::now(), self.timing.lost_after / 4);
        while since.elapsed() < time {
            self.has_turn.store(self.may_restart().await, Ordering::Relaxed);
            sleep(self.timing.membership_interval()).await;
        }
        self.has_turn.store(false, Ordering::Relaxed);
        // Stay first in the queue for longer: the operator may just have deleted the pod, and the sidecar stops after
        // the other containers.
        sleep(time).await;
    }

    async fn may_restart(&self) -> bool {
        self.place() == Some(0) && self.member.is_dispensable().await
    }

    fn place(&self) -> Option<usize> {
        self.replica.read_state(|state| state.restarts().iter().position(|id| *id == self.node_id))
    }

    async fn queue(&self, is_wanted: bool) {
        let queued = self.member.submit(Command::QueueRestart { node_id: self.node_id, is_wanted }).await;
        if queued.is_err() || self.place().is_some() != is_wanted {
            sleep(self.timing.membership_interval()).await;
        }
    }
}
