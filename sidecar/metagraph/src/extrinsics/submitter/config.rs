//! Configuration of the submitter, and the probe through which tests observe it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sidecar_util::{BlockHash, Endpoint};

use crate::extrinsics::beacon::Beacon;
use crate::extrinsics::chain_link::Connector;
use crate::request_limiter::RequestLimiters;
use crate::source::ChainSource as _;
use crate::{ChainConnection, QuerierHandle};

/// Default length of an era, which is the number of blocks in which an extrinsic can be included.
const ERA_BLOCKS: u64 = 64;
/// Minimum and maximum length of an era, in blocks. The length must be a power of two.
pub(super) const ERA_BLOCKS_RANGE: std::ops::RangeInclusive<u64> = 4..=128;

/// Default time that a caller waits for a result. It covers a default era of 12-second blocks, with a margin.
const PATIENCE: Duration = Duration::from_mins(15);

/// Configuration of a [`Submitter`](crate::extrinsics::Submitter).
#[derive(Clone)]
pub struct SubmitConfig {
    /// Chain endpoints in the order of preference.
    pub endpoints: Vec<Endpoint>,
    /// Required genesis hash of the chain.
    pub genesis_hash: Option<BlockHash>,
    /// Where the drand key for encrypting weights comes from.
    pub beacon: Beacon,
    /// Folder of the journal, for this hotkey only.
    pub journal_dir: PathBuf,
    /// Number of blocks in which an extrinsic can be included: a power of two from 4 to 128.
    pub era_blocks: u64,
    /// How long a caller waits for a result before it gets an error.
    pub patience: Duration,
    /// Rate limits of the endpoints, shared with the querier of this process.
    pub limiters: RequestLimiters,
    /// A querier of the same chain. The submitter uses the querier's connection.
    pub reader: Option<QuerierHandle>,
    /// Observes the steps. For tests.
    pub probe: Option<Arc<dyn Probe>>,
    /// Replaces the connections to the endpoints. For simulations.
    pub connector: Option<Connector>,
}

impl SubmitConfig {
    /// The defaults for these endpoints and this journal.
    pub fn new(endpoints: Vec<Endpoint>, journal_dir: PathBuf) -> Self {
        Self {
            endpoints,
            genesis_hash: None,
            beacon: Beacon::default(),
            journal_dir,
            era_blocks: ERA_BLOCKS,
            patience: PATIENCE,
            limiters: RequestLimiters::default(),
            reader: None,
            probe: None,
            connector: None,
        }
    }

    /// Returns whether the submitter may use `connection`: it is open, its endpoint is configured, and it has the
    /// required genesis hash.
    pub(super) fn allows(&self, connection: &ChainConnection) -> bool {
        connection.is_open()
            && self.endpoints.contains(connection.endpoint())
            && self.genesis_hash.is_none_or(|expected| expected == connection.genesis_hash())
    }
}

/// A point in the processing of a request at which a test's `Probe` can stop the submitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// The request is in the queue. Nothing is on disk.
    Accepted,
    /// The journal contains a signed extrinsic, but the node has received nothing.
    Sending,
    /// The extrinsic was sent to the subtensor node, but the node's response has not been recorded yet.
    Sent,
    /// The extrinsic was found in a block, but the journal does not record the inclusion yet.
    Seen,
    /// The inclusion is in the journal.
    Included,
    /// The inclusion in a final block is in the journal.
    Finalized,
}

/// A test hook that observes a submitter, and can stop it abruptly to simulate a killed process.
pub trait Probe: Send + Sync {
    /// Returns whether the submitter must stop immediately after `step`.
    fn kill_after(&self, step: Step) -> bool;

    /// Called each time that the submitter cannot use the chain, with the cause.
    fn report_trouble(&self, _trouble: &str) {}
}
