//! The submitter's interface for callers: their requests, and the handle that sends them to the worker.

use std::collections::BTreeMap;

use tokio::sync::{mpsc, oneshot};

use crate::extrinsics::failure::SubmitError;
use crate::extrinsics::journal::{Submission, check_key};
use crate::extrinsics::open_request::OpenRequest;
use crate::extrinsics::request::Request;
use crate::extrinsics::second_signer::{ForeignExtrinsic, Watched};

/// The stage at which a caller gets its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// A node has accepted the extrinsic.
    Sent,
    /// A block contains the extrinsic. A reorganisation can still remove it.
    Included,
    /// A final block contains the extrinsic.
    Finalized,
}

/// A request together with its idempotency key, which ensures that the request takes effect at most once.
#[derive(Debug, Clone)]
pub struct Intent {
    /// Idempotency key. Repeating a request with the same key does not submit it a second time.
    pub key: String,
    /// The requested change.
    pub request: Request,
    /// The stage that the extrinsic must reach before the caller gets a response.
    pub wait: Wait,
}

/// The result of checking a subnet for a second process that signs with the same account, and for the account's
/// permission to set weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubnetCheck {
    /// The final block that was read.
    pub block: u64,
    /// The extrinsics that another process has signed for the subnet with the same account, newest first.
    pub foreign: Vec<ForeignExtrinsic>,
    /// The block of another process's newest weights, for each mechanism that this submitter was not asked to serve. These
    /// do not count for `foreign`.
    pub other_weights: BTreeMap<u8, u64>,
    /// The newest finalised block in which this submitter successfully set, committed or revealed weights.
    pub own_weights: Option<u64>,
    /// The write error, if some journal entries could not be saved to disk and exist only in memory.
    pub journal_problem: Option<String>,
    /// If the signing account may not set weights for the hotkey: the reason, and the call that grants permission.
    pub missing_grant: Option<String>,
    /// Whether the signing account is known to be allowed to set weights for the hotkey. False if it is not allowed, or
    /// if the runtime does not support the check.
    pub has_grant: bool,
}

pub(super) type Answer = Result<Submission, SubmitError>;
pub(super) type Reply<T> = oneshot::Sender<Result<T, SubmitError>>;

pub(super) enum Command {
    Submit { intent: Intent, reply: Reply<Submission> },
    Inherit(Vec<OpenRequest>),
    Find { key: String, reply: Reply<Option<Submission>> },
    List { reply: Reply<Vec<Submission>> },
    Check { watched: Watched, reply: Reply<SubnetCheck> },
}

impl Command {
    /// Returns whether the command needs the chain. A client that polls for its result must not cause RPC calls.
    pub(super) fn needs_chain(&self) -> bool {
        !matches!(self, Self::Find { .. } | Self::List { .. })
    }
}

/// Sends requests to a submitter. Clones share the submitter.
#[derive(Debug, Clone)]
pub struct SubmitterHandle {
    pub(super) commands: mpsc::Sender<Command>,
}

impl SubmitterHandle {
    /// Carries out a request once, and waits for its result.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn submit(&self, intent: Intent) -> Answer {
        let wrong = |source| SubmitError::Argument { call: intent.request.name(), source };
        check_key(&intent.key).map_err(wrong)?;
        intent.request.check().map_err(wrong)?;
        self.ask(|reply| Command::Submit { intent, reply }).await
    }

    /// Takes over the unfinished requests of a stopped submitter. This submitter's `Gate` must have the records of the
    /// extrinsics that were sent for them.
    ///
    /// # Errors
    /// The submitter has ended.
    pub async fn inherit(&self, requests: Vec<OpenRequest>) -> Result<(), SubmitError> {
        self.commands.send(Command::Inherit(requests)).await.map_err(|_| SubmitError::Closed)
    }

    /// Returns the request with this idempotency key, if it is in the submitter's queue or journal.
    ///
    /// # Errors
    /// The submitter has ended.
    pub async fn submission(&self, key: &str) -> Result<Option<Submission>, SubmitError> {
        let key = key.to_owned();
        self.ask(|reply| Command::Find { key, reply }).await
    }

    /// All requests that the submitter remembers, oldest first.
    ///
    /// # Errors
    /// The submitter has ended.
    pub async fn submissions(&self) -> Result<Vec<Submission>, SubmitError> {
        self.ask(|reply| Command::List { reply }).await
    }

    /// Searches a subnet for another process that signs with the same account, and checks whether the account may set
    /// weights there.
    ///
    /// # Errors
    /// The chain could not be read, or the submitter has ended.
    pub async fn check(&self, watched: Watched) -> Result<SubnetCheck, SubmitError> {
        self.ask(|reply| Command::Check { watched, reply }).await
    }

    async fn ask<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, SubmitError> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.map_err(|_| SubmitError::Closed)?;
        answer.await.unwrap_or(Err(SubmitError::Closed))
    }
}
