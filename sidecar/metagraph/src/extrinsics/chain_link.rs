//! The operations that a submitter needs from a subtensor node. They are separate from their implementation in `link`,
//! so that a simulation can replace the chain.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use sidecar_util::{BlockHash, Coldkey, Endpoint, Hotkey, NetUid, Tao};

use super::authority::Signatory;
use super::beacon::Beacon;
use super::call::Call;
use super::failure::{Pause, Refusal};
use super::journal::{CallResult, ChainEvent, ExtrinsicHash};
use super::link::{Era, Found, RpcLink, SignError, Tips};
use super::plan::{Plan, Planned};
use super::request::Request;
use super::second_signer::{Findings, OwnActivity, Watched};
use super::unsigned::Signed;
use crate::source::Head;
use crate::{ChainConnection, ChainError};

/// A connection to a node: a real one, or one of a simulation.
pub(crate) type Link = dyn ChainLink;

/// Connects a submitter to its endpoints, or to simulated subtensor nodes. Release binaries never refer to the
/// simulation's type, so they do not contain its code.
#[derive(Clone)]
pub struct Connector(pub(crate) Arc<Connect>);

type Connect = dyn Fn(Endpoint) -> BoxFuture<'static, Result<Box<Link>, ChainError>> + Send + Sync;

impl Connector {
    /// Begins with an open connection. After its loss, the submitter opens new ones.
    pub fn starting_with(connection: ChainConnection) -> Self {
        let first = Mutex::new(Some(connection));
        Self(Arc::new(move |endpoint| {
            let first = first.lock().take();
            async move {
                let connection = match first {
                    Some(connection) => connection,
                    None => ChainConnection::open(&endpoint, Arc::default()).await?,
                };
                Ok(Box::new(RpcLink::over(connection)) as Box<Link>)
            }
            .boxed()
        }))
    }

    /// Always uses this connection, like a submitter that shares the querier's connection.
    pub fn over(connection: ChainConnection) -> Self {
        Self(Arc::new(move |_| {
            std::future::ready(Ok(Box::new(RpcLink::over(connection.clone())) as Box<Link>)).boxed()
        }))
    }
}

#[async_trait]
pub(crate) trait ChainLink: Send + Sync {
    fn endpoint(&self) -> &Endpoint;

    fn genesis_hash(&self) -> BlockHash;

    fn block_time(&self) -> Option<Duration>;

    /// The best and the last final block. This queries the node.
    async fn tips(&self) -> Result<Tips, ChainError>;

    /// Returns the latest announced best and final blocks. Only queries the subtensor node if they may be outdated.
    async fn announced_tips(&self) -> Result<Tips, ChainError> {
        self.tips().await
    }

    /// An item for each new best or final block.
    async fn wakeups(&self) -> Result<BoxStream<'static, Result<(), ChainError>>, ChainError>;

    /// The number of an account's extrinsics up to this block.
    async fn nonce(&self, account: &Hotkey, at: Head) -> Result<u64, ChainError>;

    /// Returns the account's next free nonce, counting its extrinsics both on the chain and in the transaction pool.
    async fn pool_nonce(&self, account: &Hotkey) -> Result<u64, ChainError>;

    /// Searches the blocks up to `at` for changes that a second signer has made to the neuron.
    async fn second_signer(
        &self,
        at: Head,
        signatory: &Signatory,
        watched: Watched,
        own: &OwnActivity,
    ) -> Result<Findings, ChainError>;

    /// Makes the call for a request, for inclusion in one of the next blocks.
    async fn plan(&self, tips: Tips, signatory: &Signatory, request: &Request, beacon: Beacon) -> Planned<Plan>;

    /// The number of blocks after which a request can succeed.
    async fn pause(&self, tips: Tips, request: &Request, hotkey: &Hotkey, pause: Pause) -> Result<u64, ChainError>;

    /// If the signatory may not set weights on the subnet, returns the reason and the call that grants permission.
    async fn missing_grant(
        &self,
        at: Head,
        signatory: &Signatory,
        netuid: NetUid,
    ) -> Result<Option<String>, ChainError>;

    /// The account that pays the fees of the signatory, and its balance.
    async fn payer(&self, at: Head, signatory: &Signatory) -> Result<(Coldkey, Tao), ChainError>;

    /// Signs a call for inclusion in the blocks of an era.
    async fn sign(
        &self,
        tips: Tips,
        call: &Call,
        signatory: &Signatory,
        nonce: u64,
        era: Era,
    ) -> Result<Signed, SignError>;

    /// Sends an extrinsic to the node's pool. A rejection is a value. An error means a lost connection or a timeout.
    async fn submit(&self, bytes: &[u8]) -> Result<Result<(), Refusal>, ChainError>;

    /// Searches the blocks from `tip` down to `first` for extrinsics. Blocks after `last` cannot contain them.
    async fn find(
        &self,
        wanted: &BTreeSet<ExtrinsicHash>,
        tip: Head,
        first: u64,
        last: u64,
    ) -> Result<Option<Found>, ChainError>;

    /// Events of an extrinsic, and whether its call succeeded.
    async fn outcome(&self, found: Found) -> Result<(Vec<ChainEvent>, CallResult), ChainError>;
}
