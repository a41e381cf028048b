//! A connection with subscriptions to the best and finalised heads. These supply all heads that the gateway keeps in
//! memory.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use serde_json::json;
use serde_json::value::RawValue;
use sidecar_transport::budget::PAUSE_MIN;
use sidecar_transport::endpoints::FailureClass;
use sidecar_util::BlockHash;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::blocks::{Blocks, Heads};
use crate::header::Header;
use crate::upstream::{CallError, Connection, Provider, Subscription};

/// Timeout for a session's handshake and first three calls, excluding any wait for the endpoint's rate limit.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
const OPEN_CALLS: f64 = 4.0;

/// Maximum number of skipped headers to fetch when a subscription leaves a gap. An unfilled gap costs only one extra
/// metadata read, so filling it is not worth many calls.
const GAP_BLOCKS_MAX: u32 = 8;
/// Timeout for fetching the headers that a subscription has skipped. It is short because the new head is not published
/// until the fetch ends.
const GAP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a subscription may be silent before the gateway polls for the head. This is longer than two blocks.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Delay before polling for the head again if the previous poll was postponed, or was cancelled because a round of
/// endpoint probes ended.
const ASK_PAUSE: Duration = Duration::from_secs(3);

const BEST_HEADS: [&str; 3] = ["chain_subscribeNewHeads", "chain_unsubscribeNewHeads", "chain_getHead"];
const FINAL_HEADS: [&str; 3] =
    ["chain_subscribeFinalizedHeads", "chain_unsubscribeFinalizedHeads", "chain_getFinalizedHead"];

pub(super) type Opened = Result<Session, (FailureClass, String)>;

pub(super) struct Session {
    pub(super) connection: Arc<Connection>,
    pub(super) genesis: BlockHash,
    pub(super) best: Feed,
    pub(super) finalized: Feed,
}

/// A subscription to heads, and the last header that it delivered.
pub(super) struct Feed {
    subscription: Subscription,
    /// The RPC method that returns the hash of the head that this feed follows. It is polled if the subscription goes
    /// silent.
    ask: &'static str,
    ask_at: Instant,
    pub(super) last: Header,
}

impl Feed {
    async fn open(connection: &Connection, [method, unsubscribe, ask]: [&'static str; 3]) -> Result<Self, String> {
        let mut subscription = paced(connection, || connection.subscribe(method, &[], unsubscribe)).await?;
        let last = header(connection, subscription.next().await).await?;
        Ok(Self { subscription, ask, ask_at: Instant::now() + SILENCE_MAX, last })
    }

    async fn next(&mut self, connection: &Connection) -> Result<(), String> {
        let item = loop {
            if let Ok(item) = timeout_at(self.ask_at, self.subscription.next()).await {
                break item;
            }
            self.ask_at = Instant::now() + ASK_PAUSE;
            // A cancelled poll still uses up budget, so repeated polls could consume all of a small budget.
            if connection.provider.limiter.wait() > PAUSE_MIN {
                continue;
            }
            // Either the chain has stalled, or a proxy has lost the subscription but still answers pings.
            let head = timeout(OPEN_TIMEOUT, paced(connection, || connection.call(self.ask, &[]))).await;
            let head = head.ok().and_then(|head| serde_json::from_str::<BlockHash>(head.ok()?.get()).ok());
            if head.is_some_and(|head| head != self.last.hash) {
                break self.subscription.next().now_or_never().ok_or("it no longer announces its heads")?;
            }
            self.ask_at = Instant::now() + SILENCE_MAX;
        };
        self.ask_at = Instant::now() + SILENCE_MAX;
        self.last = header(connection, item).await?;
        Ok(())
    }
}

impl Session {
    /// Connects, reads the genesis hash and subscribes to the heads. Errors never contain the API key.
    pub(super) async fn open(provider: Arc<Provider>) -> Opened {
        let pacing = provider.limiter.budget().rate().map_or(0.0, |rate| OPEN_CALLS / rate);
        let opening = async {
            let connection = Arc::new(Connection::open(provider).await?);
            Self::subscribe(connection).await.map_err(|reason| (FailureClass::Unreachable, reason))
        };
        timeout(OPEN_TIMEOUT + Duration::from_secs_f64(pacing), opening)
            .await
            .map_err(|_| (FailureClass::Timeout, format!("it sent no head within {OPEN_TIMEOUT:?}")))?
    }

    async fn subscribe(connection: Arc<Connection>) -> Result<Self, String> {
        let params = [json!(0)];
        let genesis = paced(&connection, || connection.call("chain_getBlockHash", &params)).await?;
        let genesis = serde_json::from_str(genesis.get()).map_err(|_| "its genesis hash is not a hash")?;
        let finalized = Feed::open(&connection, FINAL_HEADS).await?;
        let best = Feed::open(&connection, BEST_HEADS).await?;
        Ok(Self { connection, genesis, best, finalized })
    }

    /// Skips to the newest heads that have arrived, so that sessions can be compared.
    pub(super) fn catch_up(&mut self) {
        for feed in [&mut self.best, &mut self.finalized] {
            while feed.next(&self.connection).now_or_never() == Some(Ok(())) {}
        }
    }

    /// Stores the session's latest heads in `blocks`.
    pub(super) async fn publish(&self, blocks: &watch::Sender<Blocks>) {
        self.fill_gap(&self.finalized.last, blocks).await;
        blocks.send_modify(|blocks| {
            let finalized = blocks.insert(self.finalized.last.clone());
            blocks.heads.get_or_insert(Heads { genesis: self.genesis, best: finalized.clone(), finalized });
        });
        self.fill_gap(&self.best.last, blocks).await;
        blocks.send_modify(|blocks| {
            blocks.advance(self.best.last.clone(), false);
            blocks.advance(self.finalized.last.clone(), true);
        });
    }

    /// Stores each new head in `blocks` until the session fails, and then returns the reason.
    pub(super) async fn follow(&mut self, blocks: &watch::Sender<Blocks>) -> String {
        loop {
            let (received, is_final) = tokio::select! {
                biased;
                reason = self.connection.closed() => return reason,
                received = self.best.next(&self.connection) => (received, false),
                received = self.finalized.next(&self.connection) => (received, true),
            };
            if let Err(reason) = received {
                return reason;
            }
            let header = if is_final { &self.finalized.last } else { &self.best.last };
            self.fill_gap(header, blocks).await;
            blocks.send_modify(|blocks| blocks.advance(header.clone(), is_final));
        }
    }

    /// Fetches the missing ancestors of a header, at most back to the finalised block.
    async fn fill_gap(&self, header: &Header, blocks: &watch::Sender<Blocks>) {
        let Some(heads) = blocks.borrow().heads.clone() else { return };
        if header.number > heads.best.header.number.saturating_add(GAP_BLOCKS_MAX) {
            return;
        }
        let mut missing: Vec<Header> = Vec::new();
        let fetching = async {
            for _ in 0..GAP_BLOCKS_MAX {
                let child = missing.last().unwrap_or(header);
                if child.number <= heads.finalized.header.number || blocks.borrow().get(child.parent).is_some() {
                    break;
                }
                let params = [json!(child.parent)];
                let parent = paced(&self.connection, || self.connection.call("chain_getHeader", &params)).await;
                let Some(parent) = parent.ok().and_then(Header::parse) else { break };
                missing.push(parent);
            }
        };
        let _ = timeout(GAP_TIMEOUT, fetching).await;
        for header in missing.into_iter().rev() {
            blocks.send_modify(|blocks| drop(blocks.insert(header)));
        }
    }
}

/// Makes one of the gateway's own calls, and retries after refusals that impose only a short pause. The caller must
/// apply a timeout.
async fn paced<T, F>(connection: &Connection, call: impl Fn() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, CallError>>,
{
    loop {
        connection.provider.pace().await;
        match call().await {
            Err(CallError::NotExecuted(_)) if !connection.is_impaired() => {}
            // The gateway's own calls are the cheapest possible, so this refusal applies to all calls.
            Err(CallError::TooExpensive(error, pause)) => {
                connection.provider.limiter.back_off(pause);
                if connection.is_impaired() {
                    return Err(connection.provider.reason(error.message()));
                }
            }
            answer => return answer.map_err(|error| connection.provider.reason(error)),
        }
    }
}

async fn header(connection: &Connection, item: Option<serde_json::Result<Box<RawValue>>>) -> Result<Header, String> {
    if item.is_none() && !connection.is_open() {
        return Err(connection.closed().await);
    }
    let item = item.ok_or("it ended the subscription of heads")?;
    item.ok()
        .and_then(|json| Header::parse(json.into()))
        .ok_or_else(|| "it sent a head that is not a header".to_owned())
}
