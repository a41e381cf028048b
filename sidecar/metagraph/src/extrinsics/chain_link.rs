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

/// A submitter's connection to a real or simulated subtensor node.
pub(crate) type Link = dyn ChainLink;

/// Connects a submitter to its endpoints, or to simulated subtensor nodes. Release binaries never refer to the
/// simulation's type, so they do not contain its code.
#[derive(Clone)]
pub struct Connector(pub(crate) Arc<Connect>);

type Connect = dyn Fn(Endpoint) -> BoxFuture<'static, Result<Box<Link>, ChainError>> + Send + Sync;

impl Connector {
    /// Returns a connector that uses `connection` first, and opens a new connection each time the submitter reconnects.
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

    /// Returns a connector that always uses `connection`, like a submitter that shares the querier's connection.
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

    /// Queries the subtensor node for its best block and its last finalised block.
    async fn tips(&self) -> Result<Tips, ChainError>;

    /// Returns the latest announced best and final blocks. Only queries the subtensor node if they may be outdated.
    async fn announced_tips(&self) -> Result<Tips, ChainError> {
        self.tips().await
    }

    /// Returns a stream that yields an item whenever the subtensor node announces a best or finalised block.
    async fn wakeups(&self) -> Result<BoxStream<'static, Result<(), ChainError>>, ChainError>;

    /// Returns the account's nonce at block `at`, which is the number of its extrinsics up to that block.
    async fn nonce(&self, account: &Hotkey, at: Head) -> Result<u64, ChainError>;

    /// Returns the account's next free nonce, counting its extrinsics both on the chain and in the transaction pool.
    async fn pool_nonce(&self, account: &Hotkey) -> Result<u64, ChainError>;

    /// Searches the blocks up to `at` for changes to the neuron that another process signed with the same account.
    async fn second_signer(
        &self,
        at: Head,
        signatory: &Signatory,
        watched: Watched,
        own: &OwnActivity,
    ) -> Result<Findings, ChainError>;

    /// Builds the call for a request from the state at the best block, unless the chain already has the requested
    /// value.
    async fn plan(&self, tips: Tips, signatory: &Signatory, request: &Request, beacon: Beacon) -> Planned<Plan>;

    /// Converts `pause` to the number of blocks to wait before the request can succeed.
    async fn pause(&self, tips: Tips, request: &Request, hotkey: &Hotkey, pause: Pause) -> Result<u64, ChainError>;

    /// If the signatory may not set weights on the subnet, returns the reason and the call that grants permission.
    async fn missing_grant(
        &self,
        at: Head,
        signatory: &Signatory,
        netuid: NetUid,
    ) -> Result<Option<String>, ChainError>;

    /// Returns the account that pays the signatory's fees, and that account's free balance.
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

    /// Sends an extrinsic to the subtensor node's transaction pool. The inner error is a rejection. The outer error
    /// means that no response arrived, for example after a lost connection or a timeout.
    async fn submit(&self, bytes: &[u8]) -> Result<Result<(), Refusal>, ChainError>;

    /// Searches the blocks from `tip` back to number `first` for any of the `wanted` extrinsics. `last` is the last
    /// block that can contain one, so later blocks may be skipped.
    async fn find(
        &self,
        wanted: &BTreeSet<ExtrinsicHash>,
        tip: Head,
        first: u64,
        last: u64,
    ) -> Result<Option<Found>, ChainError>;

    /// Returns the events of an included extrinsic, and the result of its call.
    async fn outcome(&self, found: Found) -> Result<(Vec<ChainEvent>, CallResult), ChainError>;
}
