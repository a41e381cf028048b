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

/// Default and limits of an era, in blocks. Eras are powers of two.
const ERA_BLOCKS: u64 = 64;
pub(super) const ERA_BLOCKS_RANGE: std::ops::RangeInclusive<u64> = 4..=128;

/// Default time for which a caller waits: an era of 12-second blocks and a reserve.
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
    /// Time after which a caller gets an error if there is no result.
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

    /// Whether a connection is open and leads to a configured endpoint of this chain.
    pub(super) fn allows(&self, connection: &ChainConnection) -> bool {
        connection.is_open()
            && self.endpoints.contains(connection.endpoint())
            && self.genesis_hash.is_none_or(|expected| expected == connection.genesis_hash())
    }
}

/// A completed step of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// The request is in the queue. Nothing is on disk.
    Accepted,
    /// The journal contains a signed extrinsic, but the node has received nothing.
    Sending,
    /// The node has the extrinsic. Its response is not recorded.
    Sent,
    /// A block contains the extrinsic, which is not recorded.
    Seen,
    /// The inclusion is in the journal.
    Included,
    /// The inclusion in a final block is in the journal.
    Finalized,
}

/// Observes a submitter and can end it, as a kill of the process would.
pub trait Probe: Send + Sync {
    /// Whether to end right after this step.
    fn kill_after(&self, step: Step) -> bool;

    /// Called each time that the submitter cannot use the chain, with the cause.
    fn report_trouble(&self, _trouble: &str) {}
}
