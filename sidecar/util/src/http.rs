//! Request and response bodies of the sidecar's HTTP API, version 1. The sidecar writes them. The operator, the Python
//! package and the tests read them.

mod chain;
mod commitments;
mod group;
mod mechanism;
mod problem;
mod registry;
mod serving;
mod signer;
mod status;
mod submission;
mod watch;

pub use chain::{BalanceBody, HyperparametersBody, IdentitiesBody, MatrixBody, MatrixRow, MatrixValue};
pub use commitments::{CommitmentsBody, RevealedCommitmentsBody};
pub use group::{GroupRole, GroupStatus, WeightBody};
pub use mechanism::{CommitStatus, MechanismStatus, RevealState};
pub use problem::{FieldError, ProblemBody, ProblemClass};
pub use registry::{
    EntryEvent, EntryReason, EntryState, NodeBody, NodeKind, NodesBody, RegistryStatus, ValidatorBody, ValidatorsBody,
    VerifyBody,
};
pub use serving::{RequestsStatus, ServingState, ServingStatus, UnservedStake, request_result};
pub use signer::{AcknowledgeRequest, PreviousPodStatus, SignBody, SignRequest, SignerBody, SignerState, SignerStatus};
pub use status::{
    ChainStatus, CheckpointStatus, DiskStatus, HotkeySwapped, LimitsStatus, SnapshotsStatus, StatusBody,
    SubmissionsStatus,
};
pub use submission::{
    AxonRequest, CommitmentRequest, SubmissionBody, SubmissionState, SubmissionsBody, WaitFor, WeightsRequest,
};
pub use watch::{EntryBody, WatchBlock, WatchChange, WatchSnapshot};
