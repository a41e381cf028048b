//! Measures leader changes: how long writes wait, and who leads next. Election weights come from a development chain.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::chain::{Chain, cpu_s};
use e2e::bench::{Good, Measured, median, ms};
use e2e::cluster::store::HOTKEYS;
use rustix::process::Signal;
use serde_json::json;
use sidecar_etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use tokio::time::sleep;

use crate::group::Group;
use crate::wait;

/// Results of [`measure`].
pub(crate) const NAMES: [&str; 4] =
    ["failover_gap_ms", "heaviest_leads_pct", "handover_gap_ms", "sidecar_leader_idle_cpu_percent"];

/// Stakes of the members. Each has more than twice the stake of the next one, so their ranks differ.
const STAKES: [u32; 3] = [64_000, 8_000, 1_000];

/// Default number of killed leaders.
const KILLS: usize = 10;

/// Number of leaders that hand over, because they are stopped.
const HANDOVERS: usize = 10;

/// Duration of the idle test.
const IDLE_TIME: Duration = Duration::from_secs(20);

/// Time for a change of the leader.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    let kills = std::env::var("KILLS").ok().filter(|text| !text.is_empty());
    let kills = kills.map_or(Ok(KILLS), |text| text.parse()).context("KILLS")?;
    let folder = tempfile::tempdir()?;
    let neurons = HOTKEYS.iter().zip(STAKES);
    let neurons =
        neurons.map(|(hotkey, stake)| json!({ "hotkey": hotkey, "coldkey": "//Bench", "stake": stake.to_string() }));
    let genesis = json!({ "subnets": [{ "netuid": 1, "neurons": neurons.collect::<Vec<_>>() }] });
    let file = folder.path().join("genesis.json");
    std::fs::write(&file, genesis.to_string())?;
    let devchain = std::env::var_os("MYCELIUM_DEVCHAIN").context("MYCELIUM_DEVCHAIN is not set: run `make bench`")?;
    let chain = Chain::start(Path::new(&devchain), &file, "12s")?;
    wait(async {
        let mut group = Group::sidecars(&chain.endpoint()).await?;
        // The members learn the stakes meanwhile.
        let idle = idle_percent(&group).await?;
        let (mut gaps, mut heaviest) = (Vec::new(), 0);
        for _ in 0..kills {
            let change = replace_leader(&mut group, Signal::KILL).await?;
            heaviest += usize::from(change.is_heaviest);
            gaps.push(ms(change.gap));
        }
        let mut handovers = Vec::new();
        for _ in 0..HANDOVERS {
            handovers.push(ms(replace_leader(&mut group, Signal::TERM).await?.gap));
        }
        #[expect(clippy::cast_precision_loss, reason = "some hundred kills")]
        let heaviest = heaviest as f64 * 100.0 / kills as f64;
        let result = |name, unit, ours, bar| Measured { name, unit, ours, baseline: None, bar: Some(bar) };
        let [gap, heaviest_leads, handover, idle_cpu] = NAMES;
        Ok(vec![
            result(gap, "ms", median(gaps), (Good::Below, 1200.0)),
            result(heaviest_leads, "%", heaviest, (Good::Above, 99.0)),
            result(handover, "ms", median(handovers), (Good::Below, 30.0)),
            result(idle_cpu, "%", idle, (Good::Below, 3.0)),
        ])
    })
}

/// A change of the leader.
struct Change {
    /// The longest time that a write took meanwhile.
    gap: Duration,
    /// Whether the new leader is the one with the most stake among the others.
    is_heaviest: bool,
}

/// Ends the leader while a client of another member writes, and starts it again.
async fn replace_leader(group: &mut Group, signal: Signal) -> anyhow::Result<Change> {
    let former = group.leader().await?;
    // The members are in the order of their stakes.
    let heaviest = usize::from(former == 0);
    // The one that is neither the former nor the next leader.
    let mut keys = group.members[2 - usize::from(former == 2)].keys().await?;
    let put = PutRequest { key: "key".into(), value: b"value".to_vec(), ..PutRequest::default() };
    keys.put(put.clone()).await?;
    group.members[former].signal(signal)?;
    let mut gap = Duration::ZERO;
    loop {
        let is_last = group.members[former].has_ended()?;
        let started = Instant::now();
        while let Err(error) = keys.put(put.clone()).await {
            ensure!(started.elapsed() < PATIENCE, "writes fail: {error}");
        }
        gap = gap.max(started.elapsed());
        if is_last {
            break;
        }
    }
    let is_heaviest = group.leader().await? == heaviest;
    group.members[former].restart()?;
    // It counts as live when it has all changes.
    let mut keys = group.members[former].keys().await?;
    keys.range(RangeRequest { key: "key".into(), ..RangeRequest::default() }).await?;
    Ok(Change { gap, is_heaviest })
}

/// CPU time of the leader without clients, in percent of one core.
async fn idle_percent(group: &Group) -> anyhow::Result<f64> {
    let pid = group.members[group.leader().await?].pid();
    let (started, before) = (Instant::now(), cpu_s(pid)?);
    sleep(IDLE_TIME).await;
    Ok((cpu_s(pid)? - before) / started.elapsed().as_secs_f64() * 100.0)
}
