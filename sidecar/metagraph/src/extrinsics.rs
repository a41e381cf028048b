//! Extrinsics: the changes of the chain that this process requests, once each.
//!
//! The danger is not a failed submission but a repeated one. A node that does not respond may have accepted the extrinsic,
//! and a process that was killed does not know what it sent. Therefore `journal` records each extrinsic before it leaves the
//! process, and `decide` derives the next step from the state of the chain, never from the last response. Three facts
//! about the chain make this possible:
//!
//! - Of all extrinsics with one nonce, at most one is ever included. While an earlier extrinsic of a request may still be
//!   included, a new one gets the same nonce.
//! - An extrinsic names the blocks in which it can be included. After the last of them is final, it is dead.
//! - The same bytes, sent again, are the same extrinsic.
//!
//! So safety belongs to one request, and needs no agreement with other users of the account: the sidecars of other subnets, or
//! programs elsewhere. Each [`Submitter`] takes its nonces from the node, and a race for one only costs another signature.
//! `record` lets a process without the journal continue a request. `plan` makes the call for a request
//! when its turn comes. Calls are encoded with the metadata of the current runtime, because indices change with every
//! upgrade.

mod authority;
mod beacon;
mod call;
mod chain_link;
mod client;
mod decide;
mod decoded;
mod dropped;
mod dry_run;
mod facts;
mod failure;
mod hotkey_weights;
mod inspect;
mod journal;
mod link;
mod open_request;
mod permit;
mod plan;
mod record;
mod request;
mod second_signer;
mod simulated_chain;
mod submitter;
mod timelock;
mod timelocked_commitment;
mod unsigned;

pub use authority::{Authority, Grant, GrantScope, Signatory};
pub use beacon::{Beacon, BeaconKey};
pub use call::Reveal;
pub use chain_link::Connector;
pub use client::{CallFailure, Executed, ExtrinsicClient};
pub use decoded::{CALLS, CallName, CallPurpose, DecodedCall};
pub use dropped::DropCause;
pub use dry_run::{DryRun, DryRunError, DryRunVerdict, Encryption, TestWeights};
pub use failure::{FailureClass, Limit, SubmitError};
pub use inspect::{ExtrinsicInspector, Inspected};
pub use journal::{ChainEvent, ExtrinsicHash, JournalError, Receipt, Submission};
pub use open_request::OpenRequest;
pub use record::AttemptRecord;
pub use request::{AxonInfo, CommitmentField, Request, Weights, mechanism_index};
pub use second_signer::{ForeignExtrinsic, Watched};
pub use simulated_chain::{Inclusion, Line, SimulatedChain, SimulatedClient};
pub use submitter::{
    Gate, GateError, Intent, OpenGate, Probe, Step, SubmitConfig, Submitter, SubmitterHandle, SubnetCheck, Wait,
};
pub use timelock::{TimelockError, drand_round_at, encrypt_for_round, timelocked_commit};
pub use timelocked_commitment::TimelockedCommitment;
pub use unsigned::{Signed, Unsigned};
