//! The task that carries out requests for one signing account: one extrinsic after the other.
//!
//! # Guarantees
//! - The submitter signs for the next request when a block includes the one before, so that the checks before a signature see
//!   its effect. The block need not be final.
//! - Others may use the account. A nonce is the node's next free one, so a refused or lost extrinsic leaves no lasting gap.
//! - A request is included at most once, whatever happens to the connection, the node or this process. Its result is the
//!   same whenever a client requests it, until the journal removes it days later.
//! - An error that excludes a submission is only returned if nothing is on the chain or can get there. While an
//!   extrinsic may still be included, the submitter keeps the reason and continues to wait.
//! - The gate is queried before every signature and again before every transmission. If it denies or does not answer,
//!   nothing is signed or sent.
//! - Nothing is signed for clients that have left. What was sent for them is followed to its end.
//! - [`Submitter::shutdown`] returns the open requests. The submitter that inherits them signs for them without a client.
//!
//! # Cancel safety
//! The future of [`SubmitterHandle::submit`] may be dropped at any time.

mod config;
mod dialer;
mod gate;
mod handle;
mod job;
mod worker;

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tracing::{Instrument, warn};

use config::ERA_BLOCKS_RANGE;
pub use config::{Probe, Step, SubmitConfig};
pub use gate::{Gate, GateError, OpenGate};
pub use handle::{Intent, SubmitterHandle, SubnetCheck, Wait};
use worker::{QUEUE_MAX, Worker};

use super::authority::Signatory;
use super::journal::{Journal, JournalError};
use super::open_request::OpenRequest;
use crate::request_limiter::with_purpose;

/// The running task. It ends after [`Self::shutdown`] or when this is dropped. The next submitter with the same journal
/// continues the open requests.
pub struct Submitter {
    handle: SubmitterHandle,
    task: tokio::task::JoinHandle<Vec<OpenRequest>>,
    stop: oneshot::Sender<()>,
}

impl Submitter {
    /// Starts a submitter for a signing account. It continues the open requests of the journal.
    ///
    /// # Errors
    /// The journal cannot be used.
    pub fn spawn(
        mut config: SubmitConfig,
        signatory: impl Into<Signatory>,
        gate: Arc<dyn Gate>,
    ) -> Result<Self, JournalError> {
        let signatory = signatory.into();
        let journal = Journal::open(&config.journal_dir, signatory.account())?;
        // The chain rounds eras up to powers of two, and the journal must contain the same last block.
        let era = config.era_blocks.clamp(*ERA_BLOCKS_RANGE.start(), *ERA_BLOCKS_RANGE.end());
        config.era_blocks = era.next_power_of_two();
        let (commands, receiver) = mpsc::channel(QUEUE_MAX);
        let span = tracing::info_span!("submitter", hotkey = %signatory.hotkey);
        let worker = Worker::new(config, signatory, gate, journal, receiver);
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(with_purpose("submission", worker.run(stopped)).instrument(span));
        Ok(Self { handle: SubmitterHandle { commands }, task, stop })
    }

    /// A handle for callers.
    pub fn handle(&self) -> SubmitterHandle {
        self.handle.clone()
    }

    /// Ends the task and waits for its end. Returns the open requests, for [`SubmitterHandle::inherit`].
    pub async fn shutdown(self) -> Vec<OpenRequest> {
        drop(self.stop);
        self.task.await.inspect_err(|_| warn!("the submitter panicked")).unwrap_or_default()
    }
}
