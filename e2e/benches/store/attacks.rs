//! Lets miners send the most expensive requests that they are allowed to.
//!
//! Real miners would use the CPUs of other machines, so their processes share one cgroup with the lowest CPU weight. A
//! nice value would not be enough, because 256 processes at the lowest priority together still outweigh a validator.
//! The thread that sends their requests does run at the lowest priority.

use std::cell::Cell;
use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process, setpriority_process};
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::request_op::Request;
use sidecar_etcd_api::etcdserverpb::watch_client::WatchClient;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use crate::cgroup::Cgroup;
use crate::miner::{Miner, put};
use crate::wait;

/// Pause of a miner after an error. Without it, the miners would spend the processors of this machine on requests that fail at once.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// Size of the values and names of a miner, which may store 64 KiB.
const LARGE_BYTES: usize = 60_000;

/// Size of the values that only a miner with a permit can store.
const HUGE_BYTES: usize = 1_000_000;

/// Number of streams of a miner that watches.
const WATCHES: usize = 20;

/// What a miner does.
#[derive(Debug, Clone, Copy)]
enum Attack {
    LargeValues,
    NestedTransactions,
    LongNames,
    Watches,
    SmallValues,
    HugeValues,
}

/// What the miners of one role can do. They form an equal group for each attack.
pub(crate) struct Role {
    attacks: &'static [Attack],
    /// Pause between two requests, which follows from the role's rate limit.
    pause: Duration,
}

pub(crate) const WITHOUT_PERMIT: Role = Role {
    attacks: &[Attack::LargeValues, Attack::NestedTransactions, Attack::LongNames, Attack::Watches],
    pause: Duration::from_millis(20),
};

pub(crate) const WITH_PERMIT: Role = Role {
    attacks: &[
        Attack::LargeValues,
        Attack::NestedTransactions,
        Attack::LongNames,
        Attack::Watches,
        Attack::SmallValues,
        Attack::HugeValues,
    ],
    pause: Duration::from_millis(1),
};

/// Miners that are ready to attack.
pub(crate) struct Attackers {
    miners: Vec<Miner>,
    /// Only an empty cgroup can be removed, so this is dropped after the miners.
    background: Cgroup,
}

impl Attackers {
    /// Lowers the miners' priority. That takes a while, so do it before a measurement begins.
    pub(crate) fn new(miners: Vec<Miner>) -> anyhow::Result<Self> {
        let attackers = Self { miners, background: Cgroup::lowest_weight()? };
        for miner in &attackers.miners {
            attackers.background.add(miner.process.id())?;
        }
        Ok(attackers)
    }

    /// Sends the requests of all miners for a while, and then ends the miners. Fails unless the store has accepted
    /// requests of each attack.
    pub(crate) fn attack(self, role: &Role, duration: Duration) -> anyhow::Result<()> {
        // Linux has a priority for each thread, so this one must not return to a pool.
        let run = || {
            setpriority_process(Some(rustix::thread::gettid()), 19)?;
            let accepted = vec![Cell::new(0); role.attacks.len()];
            let kinds = role.attacks.iter().zip(&accepted).cycle();
            let attacks =
                self.miners.iter().zip(kinds).map(|(miner, (kind, count))| miner.attack(*kind, role.pause, count));
            wait(async { Ok(timeout(duration, join_all(attacks)).await.is_ok()) })?;
            anyhow::Ok(accepted.into_iter().map(Cell::into_inner).collect::<Vec<_>>())
        };
        let accepted = std::thread::scope(|scope| scope.spawn(run).join().expect("the attacks do not panic"))?;
        eprintln!("requests of miners that the store has accepted: {:?}: {accepted:?}", role.attacks);
        ensure!(!accepted.contains(&0), "an attack has not reached the store");
        Ok(())
    }
}

fn transaction(operations: Vec<Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

impl Miner {
    /// Never returns. Counts the requests that the store accepts.
    async fn attack(&self, kind: Attack, pause: Duration, accepted: &Cell<u64>) {
        let channel = self.connect();
        for round in 0..u64::MAX {
            let is_accepted = self.request(&channel, kind, round, accepted).await.is_ok();
            accepted.set(accepted.get() + u64::from(is_accepted));
            sleep(if is_accepted { pause } else { REFUSED_PAUSE }).await;
        }
    }

    async fn request(&self, channel: &Channel, kind: Attack, round: u64, accepted: &Cell<u64>) -> Result<(), Status> {
        let mut keys = KvClient::new(channel.clone());
        match kind {
            Attack::LargeValues => keys.put(put(self.key.clone(), LARGE_BYTES)).await.map(drop),
            Attack::NestedTransactions => {
                // Most responses are just below the limit of 2 MiB. The others would have 240 MB, and use up the miner's requests.
                let is_too_large = round == u64::from(self.number / 4);
                let (outer, inner) = if is_too_large { (63, 64) } else { (4, 8) };
                let read = Request::RequestRange(RangeRequest { key: self.key.clone().into(), ..<_>::default() });
                let reads = vec![Request::RequestTxn(transaction(vec![read; inner])); outer];
                let write = vec![Request::RequestPut(put(self.key.clone(), LARGE_BYTES))];
                keys.txn(transaction([write, reads].concat())).await.map(drop)
            }
            Attack::LongNames => {
                let range_end = format!("{}0", self.key).into();
                let old = DeleteRangeRequest { key: format!("{}/", self.key).into(), range_end, prev_kv: true };
                keys.delete_range(old).await?;
                keys.put(put(format!("{}/{round}{}", self.key, "x".repeat(LARGE_BYTES)), 0)).await.map(drop)
            }
            Attack::Watches => self.watch_without_reading(channel, accepted).await,
            Attack::SmallValues => keys.put(put(self.key.clone(), 1)).await.map(drop),
            Attack::HugeValues => keys.put(put(self.key.clone(), HUGE_BYTES)).await.map(drop),
        }
    }

    /// Returns only if a watch cannot be created.
    async fn watch_without_reading(&self, channel: &Channel, accepted: &Cell<u64>) -> Result<(), Status> {
        let mut watches = Vec::new();
        for _ in 0..WATCHES {
            let create = WatchCreateRequest { key: "shared/job".into(), prev_kv: true, ..<_>::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = futures::StreamExt::chain(futures::stream::iter([request]), futures::stream::pending());
            let mut watch = WatchClient::new(channel.clone()).watch(requests).await?.into_inner();
            watch.message().await?;
            watches.push(watch);
            accepted.set(accepted.get() + 1);
        }
        // A running process takes some events. A stopped one does not even read from its connection.
        if (self.number / 4).is_multiple_of(2) {
            let stopped = kill_process(Pid::from_child(&self.process), Signal::STOP);
            stopped.map_err(|error| Status::internal(error.to_string()))?;
        }
        std::future::pending().await
    }
}
