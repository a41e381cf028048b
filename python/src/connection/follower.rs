//! Follows a chain's blocks until the receiver is dropped. Failures are logged and retried.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use sidecar_metagraph::{ChainSource as _, Head};
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, timeout};

use super::stall::stall_time;
use super::{Connection, ConnectionFailure, PAUSE, PAUSE_MAX};
use crate::runtime::log_warning;

/// Sends the current block and all later ones, until the receiver is dropped. Final blocks have no gaps.
pub(crate) async fn follow(connection: Arc<Connection>, finalized: bool, blocks: Sender<Head>) {
    let mut follower = Follower { connection, finalized, blocks: blocks.clone(), last: None };
    let forever = async {
        loop {
            match follower.follow_subscription().await {
                Ok(()) => sleep(PAUSE).await,
                Err(failure) => {
                    log_warning(format!("cannot read new blocks, and will try again: {failure}"));
                    sleep(PAUSE_MAX).await;
                }
            }
        }
    };
    tokio::select! {
        () = blocks.closed() => {}
        () = forever => {}
    }
}

struct Follower {
    connection: Arc<Connection>,
    finalized: bool,
    blocks: Sender<Head>,
    /// The last block that was sent, and the time at which the receiver had room for it.
    last: Option<(Head, Instant)>,
}

impl Follower {
    /// Returns when the subscription ends, or when another connection has replaced its connection.
    async fn follow_subscription(&mut self) -> Result<(), ConnectionFailure> {
        let subscription = self.connection.call_with_reads(&self.finalized, |reads, finalized| {
            async {
                let node = reads.connection().await?;
                let heads = if *finalized { node.finalized_heads().await } else { node.heads().await };
                Ok((node, heads?))
            }
            .boxed()
        });
        let ((node, mut heads), reads) = subscription.await?;
        let stall_time = stall_time(&node);
        let silence_max = stall_time.unwrap_or(Duration::MAX).min(self.connection.timeout);
        let mut is_reported = false;

        while self.connection.held().lock().await.uses(&reads) {
            let head = match timeout(silence_max, heads.next()).await {
                Ok(Some(Ok(head))) => head,
                Ok(_) => break,
                // A call finds out whether the connection is dead or the endpoint has stalled, and replaces it.
                Err(_) => self.connection.head(self.finalized).await?,
            };
            self.advance_to(head).await?;

            let Some((last, since)) = self.last else { continue };
            let is_stalled = stall_time.is_some_and(|limit| since.elapsed() > limit);
            if is_stalled && !is_reported {
                let (endpoint, kind) = (node.endpoint(), if self.finalized { "final block" } else { "block" });
                log_warning(format!(
                    "`{endpoint}` has no {kind} after {}: check that subtensor node, or add a fallback address",
                    last.number
                ));
            }
            is_reported = is_stalled;
        }
        Ok(())
    }

    async fn advance_to(&mut self, head: Head) -> Result<(), ConnectionFailure> {
        match self.last {
            Some((last, _)) if last == head || (self.finalized && head.number <= last.number) => return Ok(()),
            Some((last, _)) if self.finalized => {
                for number in last.number + 1..head.number {
                    let hash = self.connection.block_hash(number).await?;
                    self.send(Head { number, hash }).await;
                }
            }
            _ => {}
        }
        self.send(head).await;
        Ok(())
    }

    async fn send(&mut self, head: Head) {
        // Without a receiver, `follow` ends.
        let _ = self.blocks.send(head).await;
        self.last = Some((head, Instant::now()));
    }
}
