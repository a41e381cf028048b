//! How memory and start time grow with the size of the store.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::bench::chain::rss_mb;
use e2e::bench::{Baseline, Good, Measured, median};
use rustix::process::Signal;
use sidecar_etcd_api::etcdserverpb::request_op::Request;
use sidecar_etcd_api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use tokio::time::sleep;

use crate::group::{Group, Member};
use crate::wait;

/// Results of [`measure`].
pub(crate) const NAMES: [&str; 2] = ["store_10x_rss_ratio", "store_10x_start_ratio"];

/// Size of a value in bytes, and number of keys that are written together.
const VALUE_BYTES: usize = 256;
const KEYS_TOGETHER: usize = 128;

/// Number of starts. The median counts.
const STARTS: usize = 3;

/// Time limit of a start.
const PATIENCE: Duration = Duration::from_mins(5);

/// A full store of ten times the default size, over a full one of the default size.
pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    let (default, large) = (wait(full_store(64))?, wait(full_store(640))?);
    let ratio = |name, unit, ours, value| {
        let baseline = Some(Baseline::new("64 MiB", value));
        Measured { name, unit, ours, baseline, bar: Some((Good::Below, 11.0)) }
    };
    let [rss, start] = NAMES;
    Ok(vec![ratio(rss, "MB", large.0, default.0), ratio(start, "s", large.1, default.1)])
}

/// Fills a store until it refuses values. Returns the memory of the largest member, and the time in which a follower starts.
async fn full_store(size_mib: u32) -> anyhow::Result<(f64, f64)> {
    let mut group = Group::of_size(size_mib).await?;
    let leader = group.leader().await?;
    let mut keys = group.members[leader].keys().await?;
    let mut written = 0;
    loop {
        match keys.txn(puts(written..written + KEYS_TOGETHER)).await {
            Ok(_) => written += KEYS_TOGETHER,
            Err(status) if status.message().ends_with("database space exceeded") => break,
            Err(status) => return Err(status.into()),
        }
    }
    let sizes = group.members.iter().map(|member| rss_mb(member.pid())).collect::<Result<Vec<_>, _>>()?;
    let mut times = Vec::new();
    for _ in 0..STARTS {
        times.push(start_s(&mut group.members[(leader + 1) % 3], key(written - 1)).await?);
    }
    Ok((sizes.into_iter().fold(0.0, f64::max), median(times)))
}

/// Writes `count` keys through the first member, in transactions of `together` keys.
pub(crate) async fn fill(group: &Group, count: usize, together: usize) -> anyhow::Result<()> {
    let mut keys = group.members[0].keys().await?;
    for start in (0..count).step_by(together) {
        keys.txn(puts(start..start + together)).await?;
    }
    Ok(())
}

/// A transaction that writes the keys with these numbers.
fn puts(numbers: Range<usize>) -> TxnRequest {
    let put = |number| {
        let put = PutRequest { key: key(number), value: vec![b'x'; VALUE_BYTES], ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    TxnRequest { success: numbers.map(put).collect(), ..TxnRequest::default() }
}

pub(crate) fn key(number: usize) -> Vec<u8> {
    format!("many/{number:011}").into_bytes()
}

/// Time until a member that was stopped has the key that was written last.
pub(crate) async fn start_s(member: &mut Member, key: Vec<u8>) -> anyhow::Result<f64> {
    member.signal(Signal::TERM)?;
    member.wait()?;
    let started = Instant::now();
    member.restart()?;
    let last = RangeRequest { key, serializable: true, ..RangeRequest::default() };
    let mut keys = member.keys().await?;
    while keys.range(last.clone()).await?.into_inner().count == 0 {
        ensure!(started.elapsed() < PATIENCE, "the member has not read all keys");
        sleep(Duration::from_millis(5)).await;
    }
    Ok(started.elapsed().as_secs_f64())
}
