//! Fault injection: reproduces the failures of public endpoints and chains on demand.
//!
//! This module applies socket, response and pool faults to each request. Chain faults (reorg, upgrade, stall, pruned
//! state, late beacon) are only stored here, and the block author reads them for each block. Faults are enabled only by
//! `--fault` or the admin endpoint. Nothing is random: the same requests get the same faults.

mod limit;
mod socket;
mod spec;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use jsonrpsee::types::{ErrorCode, ErrorObjectOwned};
use parking_lot::Mutex;
use serde::Serialize;

pub(crate) use limit::{Refusal, Work};
pub(crate) use socket::{FaultyStream, SocketState};
pub use spec::{
    AtBlock, Fault, FaultError, FaultKind, FinalityStall, LargeHeader, LateBeacon, PoolFault, Prune, RateLimit, Reject,
    Reorg, ReplyFault, Slow, SocketFault,
};

use crate::node::PoolError;
use limit::{Budget, TOO_MANY_REQUESTS, TOO_MUCH_STORAGE_WORK};
use spec::concerns;

/// Maximum number of clients with a request count. Beyond it, the counts of idle clients are removed.
const MAX_CLIENTS: usize = 4096;

/// An enabled fault.
#[derive(Debug, Clone, Serialize)]
pub struct ActiveFault {
    /// Kind and fields of the fault.
    #[serde(flatten)]
    pub fault: Fault,
    /// Number of times that the fault was triggered.
    pub triggered: u64,
}

/// Effect of the faults on one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultAction {
    /// The request gets a response, perhaps late or incomplete.
    Reply {
        delay: Option<Duration>,
        /// Whether the response is cut in the middle and the socket closed.
        truncate: bool,
    },
    /// The socket is dropped or half open, so no response can arrive.
    NoReply,
}

/// The enabled faults, and the sockets that they may affect.
#[derive(Default)]
pub struct Faults {
    inner: Mutex<Inner>,
    next_socket: AtomicU64,
    /// Triggered faults since the start, also of disabled faults.
    totals: Mutex<BTreeMap<FaultKind, u64>>,
}

#[derive(Default)]
struct Inner {
    active: BTreeMap<FaultKind, ActiveFault>,
    sockets: BTreeMap<u64, Weak<SocketState>>,
    /// Budgets by limit and client.
    clients: BTreeMap<(FaultKind, IpAddr), Budget>,
}

impl Faults {
    /// Enables a fault and replaces a fault of the same kind. Open sockets are affected immediately.
    ///
    /// # Errors
    /// Returns [`FaultError`] if a value is out of range.
    pub fn set(&self, fault: Fault) -> Result<(), FaultError> {
        fault.check()?;
        let kind = fault.kind();
        // Declared before the lock, so that it is dropped after the lock: dropping the last reference to a socket takes
        // the lock again.
        let sockets: Vec<Arc<SocketState>>;
        let mut inner = self.inner.lock();
        inner.active.insert(kind, ActiveFault { fault, triggered: 0 });
        inner.clients.retain(|(limit, _), _| *limit != kind);
        if matches!(kind, FaultKind::Drop | FaultKind::HalfOpen) {
            sockets = inner.sockets.values().filter_map(Weak::upgrade).collect();
            for socket in &sockets {
                self.apply_to_socket(&mut inner, socket, &[]);
            }
        }
        Ok(())
    }

    /// Disables a kind of fault. Returns false if it was not enabled. Half-open sockets stay half open.
    pub fn disable(&self, kind: FaultKind) -> bool {
        self.inner.lock().active.remove(&kind).is_some()
    }

    /// Disables all faults.
    pub fn disable_all(&self) {
        self.inner.lock().active.clear();
    }

    /// The enabled faults.
    pub fn list(&self) -> Vec<ActiveFault> {
        self.inner.lock().active.values().cloned().collect()
    }

    /// Number of triggered faults since the start, by kind.
    pub fn totals(&self) -> BTreeMap<FaultKind, u64> {
        self.totals.lock().clone()
    }

    /// Number of open sockets.
    pub fn open_sockets(&self) -> usize {
        self.inner.lock().sockets.len()
    }

    /// Registers an accepted socket.
    pub(crate) fn accept(self: &Arc<Self>, peer: IpAddr) -> Arc<SocketState> {
        let id = self.next_socket.fetch_add(1, Ordering::Relaxed);
        let socket = Arc::new(SocketState::new(id, peer, Arc::downgrade(self)));
        let mut inner = self.inner.lock();
        inner.sockets.insert(id, Arc::downgrade(&socket));
        self.apply_to_socket(&mut inner, &socket, &[]);
        socket
    }

    fn forget(&self, id: u64) {
        self.inner.lock().sockets.remove(&id);
    }

    /// Counts a triggered fault, and disables the fault after its `times`.
    fn count(&self, inner: &mut Inner, kind: FaultKind) {
        *self.totals.lock().entry(kind).or_default() += 1;
        let Some(active) = inner.active.get_mut(&kind) else { return };
        active.triggered += 1;
        if active.fault.times().is_some_and(|times| active.triggered >= u64::from(times)) {
            inner.active.remove(&kind);
        }
    }

    /// Drops or freezes a socket that has had its number of replies. Returns whether the socket is dead.
    fn apply_to_socket(&self, inner: &mut Inner, socket: &SocketState, methods: &[&str]) -> bool {
        if socket.is_dead() {
            return true;
        }
        let due = |inner: &Inner, kind| match inner.active.get(&kind).map(|active| &active.fault) {
            Some(Fault::Drop(fault) | Fault::HalfOpen(fault)) => {
                socket.replies() >= fault.after_replies && concerns(&fault.methods, methods)
            }
            _ => false,
        };
        if due(inner, FaultKind::Drop) {
            socket.close();
            self.count(inner, FaultKind::Drop);
            return true;
        }
        if due(inner, FaultKind::HalfOpen) {
            socket.freeze();
            self.count(inner, FaultKind::HalfOpen);
            return true;
        }
        false
    }

    /// Counts the work of a client. Returns the refusal if the work exceeds a limit.
    pub(crate) fn rate_limited(&self, peer: IpAddr, work: Work, methods: &[&str]) -> Option<Refusal> {
        let (kind, usual_code) = match work {
            Work::Keys(_) => (FaultKind::StorageLimit, TOO_MUCH_STORAGE_WORK),
            Work::Http | Work::Message { .. } => (FaultKind::RateLimit, TOO_MANY_REQUESTS),
        };
        let mut inner = self.inner.lock();
        let limit = match &inner.active.get(&kind)?.fault {
            Fault::RateLimit(limit) | Fault::StorageLimit(limit) if concerns(&limit.methods, methods) => limit.clone(),
            _ => return None,
        };
        if limit.http_only && matches!(work, Work::Message { is_websocket: true, .. }) {
            return None;
        }
        let code = limit.code.unwrap_or(usual_code);
        let now = Instant::now();
        if inner.clients.len() >= MAX_CLIENTS && !inner.clients.contains_key(&(kind, peer)) {
            inner.clients.retain(|_, budget| !budget.is_idle(now));
        }
        let budget = inner.clients.entry((kind, peer)).or_insert_with(|| Budget::new(now));
        if budget.spend(&limit, work.cost(code), now) {
            return None;
        }
        self.count(&mut inner, kind);
        Some(Refusal {
            code,
            per_second: limit.per_second,
            per_window: limit.per_window,
            retry_after: limit.retry_after,
        })
    }

    /// The error of the fault `reject` for the calls of a request, each with its method and its parameters.
    pub(crate) fn rejection(&self, calls: &[(&str, Option<&str>)]) -> Option<ErrorObjectOwned> {
        let mut inner = self.inner.lock();
        let Fault::Reject(reject) = &inner.active.get(&FaultKind::Reject)?.fault else { return None };
        let is_rejected = |(method, params): &(&str, Option<&str>)| {
            concerns(&reject.methods, &[method]) && params.unwrap_or_default().contains(&reject.containing)
        };
        if !calls.iter().any(is_rejected) {
            return None;
        }
        let error = ErrorCode::from(reject.code).into();
        self.count(&mut inner, FaultKind::Reject);
        Some(error)
    }

    /// Whether a kind of fault is enabled.
    pub(crate) fn is_enabled(&self, kind: FaultKind) -> bool {
        self.inner.lock().active.contains_key(&kind)
    }

    /// Effect of the faults on one request, which may be a batch of several methods.
    pub(crate) fn request(&self, socket: &SocketState, methods: &[&str]) -> FaultAction {
        let mut inner = self.inner.lock();
        if inner.active.is_empty() && !socket.is_dead() {
            return FaultAction::Reply { delay: None, truncate: false };
        }
        if self.apply_to_socket(&mut inner, socket, methods) {
            return FaultAction::NoReply;
        }
        let delay = match inner.active.get(&FaultKind::Slow).map(|active| &active.fault) {
            Some(Fault::Slow(slow)) if concerns(&slow.methods, methods) => Some(Duration::from_millis(slow.delay_ms)),
            _ => None,
        };
        if delay.is_some() {
            self.count(&mut inner, FaultKind::Slow);
        }
        let truncate = match inner.active.get(&FaultKind::Truncate).map(|active| &active.fault) {
            Some(Fault::Truncate(fault)) => concerns(&fault.methods, methods),
            _ => false,
        };
        if truncate {
            self.count(&mut inner, FaultKind::Truncate);
        }
        FaultAction::Reply { delay, truncate }
    }

    /// Error with which the pool rejects the next extrinsic, whatever its content.
    pub(crate) fn pool_error(&self) -> Option<PoolError> {
        let mut inner = self.inner.lock();
        let error = match inner.active.get(&FaultKind::PoolError).map(|active| &active.fault) {
            Some(Fault::PoolError(fault)) => fault.error(),
            _ => return None,
        };
        self.count(&mut inner, FaultKind::PoolError);
        Some(error)
    }

    /// Whether the chain stalls after the block with this number.
    pub(crate) fn stalls_after(&self, number: u32) -> bool {
        let mut inner = self.inner.lock();
        let stalls = match inner.active.get(&FaultKind::Stall).map(|active| &active.fault) {
            Some(Fault::Stall(stall)) => stall.at_block.is_none_or(|at| number >= at),
            _ => false,
        };
        if stalls {
            self.count(&mut inner, FaultKind::Stall);
        }
        stalls
    }

    /// Highest block that may become final.
    pub(crate) fn finality_limit(&self) -> Option<u32> {
        match self.inner.lock().active.get(&FaultKind::FinalityStall).map(|active| &active.fault) {
            Some(Fault::FinalityStall(stall)) => Some(stall.at_block.unwrap_or(0)),
            _ => None,
        }
    }

    /// Time by which the rounds of the beacon are late.
    pub(crate) fn beacon_delay_ms(&self) -> u64 {
        match self.inner.lock().active.get(&FaultKind::LateBeacon).map(|active| &active.fault) {
            Some(Fault::LateBeacon(late)) => late.delay_ms.unwrap_or(u64::MAX),
            _ => 0,
        }
    }

    /// Number of EVM transactions that the next header lists.
    pub(crate) fn evm_transactions(&self) -> u16 {
        match self.inner.lock().active.get(&FaultKind::LargeHeader).map(|active| &active.fault) {
            Some(Fault::LargeHeader(header)) => header.transactions,
            _ => 0,
        }
    }

    /// Number of blocks whose state stays readable, if the fault `prune` limits it.
    pub(crate) fn kept_states(&self, best: u32) -> Option<u32> {
        match self.inner.lock().active.get(&FaultKind::Prune).map(|active| &active.fault) {
            Some(Fault::Prune(prune)) if prune.at_block.is_none_or(|at| best >= at) => Some(prune.keep),
            _ => None,
        }
    }

    /// Whether the block with this number upgrades the runtime.
    pub(crate) fn upgrades_in(&self, number: u32) -> bool {
        let mut inner = self.inner.lock();
        let due = match inner.active.get(&FaultKind::Upgrade).map(|active| &active.fault) {
            Some(Fault::Upgrade(upgrade)) => upgrade.at_block.is_none_or(|at| number >= at),
            _ => false,
        };
        if due {
            self.count(&mut inner, FaultKind::Upgrade);
        }
        due
    }

    /// Number of blocks to replace when the block with this number is the best block.
    pub(crate) fn reorg_after(&self, number: u32) -> Option<u32> {
        let mut inner = self.inner.lock();
        let blocks = match inner.active.get(&FaultKind::Reorg).map(|active| &active.fault) {
            Some(Fault::Reorg(reorg)) if reorg.is_due(number) => reorg.blocks,
            _ => return None,
        };
        self.count(&mut inner, FaultKind::Reorg);
        Some(blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(all: &[&str]) -> Arc<Faults> {
        let faults = Arc::new(Faults::default());
        for text in all {
            faults.set(text.parse().unwrap()).unwrap();
        }
        faults
    }

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const UNTOUCHED: FaultAction = FaultAction::Reply { delay: None, truncate: false };

    #[test]
    fn socket_is_dropped_after_its_replies() {
        let faults = faults(&["drop:after_replies=2,times=1"]);
        let socket = faults.accept(CLIENT);
        for _ in 0..2 {
            assert_eq!(faults.request(&socket, &["system_chain"]), UNTOUCHED);
            socket.replied();
        }
        assert_eq!(faults.request(&socket, &["system_chain"]), FaultAction::NoReply);
        assert!(faults.list().is_empty(), "the fault is triggered once");
        assert_eq!(faults.totals()[&FaultKind::Drop], 1);
        let other = faults.accept(CLIENT);
        assert_eq!(faults.request(&other, &["system_chain"]), UNTOUCHED);
    }

    #[test]
    fn half_open_socket_stays_half_open() {
        let faults = faults(&[]);
        let socket = faults.accept(CLIENT);
        faults.set("half_open".parse().unwrap()).unwrap();
        assert!(socket.is_dead());
        faults.disable_all();
        assert_eq!(faults.request(&socket, &["system_chain"]), FaultAction::NoReply);
        drop(socket);
        assert_eq!(faults.open_sockets(), 0);
    }

    #[test]
    fn reply_faults_affect_only_their_methods() {
        let faults = faults(&["slow:delay_ms=50,methods=state_", "truncate:methods=state_call,times=1"]);
        let socket = faults.accept(CLIENT);
        let delay = Some(Duration::from_millis(50));
        assert_eq!(faults.request(&socket, &["chain_getHeader"]), UNTOUCHED);
        assert_eq!(
            faults.request(&socket, &["chain_getHeader", "state_call"]),
            FaultAction::Reply { delay, truncate: true }
        );
        assert_eq!(faults.request(&socket, &["state_call"]), FaultAction::Reply { delay, truncate: false });
    }

    #[test]
    fn rate_limit_is_per_client() {
        let faults = faults(&["rate_limit:per_second=2"]);
        let other = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2));
        assert_eq!([(); 3].map(|()| faults.rate_limited(CLIENT, Work::Http, &[]).is_some()), [false, false, true]);
        assert_eq!(faults.rate_limited(other, Work::Http, &[]), None);
    }

    #[test]
    fn chain_faults_start_at_their_block() {
        let faults = faults(&["stall:at_block=5", "upgrade:at_block=3", "reorg:blocks=2,at_block=4", "prune:keep=1"]);
        assert!(!faults.stalls_after(4) && faults.stalls_after(5));
        assert_eq!([2, 3, 4].map(|number| faults.upgrades_in(number)), [false, true, false]);
        assert_eq!([3, 4, 5].map(|number| faults.reorg_after(number)), [None, Some(2), None]);
        assert_eq!(faults.kept_states(1), Some(1));
    }
}
