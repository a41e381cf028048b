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

/// A request with the key that makes it unique.
#[derive(Debug, Clone)]
pub struct Intent {
    /// Idempotency key. Equal requests with the same key are one request.
    pub key: String,
    /// The requested change.
    pub request: Request,
    /// When to respond.
    pub wait: Wait,
}

/// What the chain shows about the signing account on a subnet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubnetCheck {
    /// The final block that was read.
    pub block: u64,
    /// The newest extrinsic that another process has signed for the subnet with the same account.
    pub foreign: Option<ForeignExtrinsic>,
    /// The block of another process's newest weights, for each mechanism that this submitter was not asked to serve. These
    /// do not count for `foreign`.
    pub other_weights: BTreeMap<u8, u64>,
    /// The newest final block with weights of this submitter.
    pub own_weights: Option<u64>,
    /// Why a part of the journal is only in memory.
    pub journal_problem: Option<String>,
    /// Why the account may not set weights for the hotkey, and the call that allows it.
    pub missing_grant: Option<String>,
    /// Whether the chain has confirmed that permission.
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

    /// Continues the requests of a stopped submitter. The gate must have the records of their extrinsics.
    ///
    /// # Errors
    /// The submitter has ended.
    pub async fn inherit(&self, requests: Vec<OpenRequest>) -> Result<(), SubmitError> {
        self.commands.send(Command::Inherit(requests)).await.map_err(|_| SubmitError::Closed)
    }

    /// The request with this key, if the submitter remembers one.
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

    /// Searches a second signer on a subnet, and checks the account's permission there.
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
