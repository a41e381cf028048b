//! Tests when a group raises the version of its state.

use std::sync::Arc;
use std::time::Duration;

use sidecar_store::VERSION;
use sidecar_util::config::SidecarTrial;
use tokio::sync::watch;

use crate::harness::Cluster;

#[tokio::test(start_paused = true)]
async fn version_rises_only_after_the_last_trial() {
    let seeds = [1, 2, 3];
    // The leader's own trial, and that of a follower.
    for last in [1, 3] {
        let mut cluster = Cluster::new(&seeds, 3);
        for seed in seeds {
            cluster.trials.insert(seed, watch::Sender::new(Arc::new(SidecarTrial { may_roll_back: true })));
            cluster.start(seed).await;
        }
        cluster.until("the group has formed", |cluster| cluster.is_settled(&seeds, 3)).await;
        for seed in seeds.iter().filter(|seed| **seed != last) {
            cluster.trials[seed].send_replace(Arc::default());
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        let has_version =
            |cluster: &Cluster, version| cluster.statuses().values().all(|one| one.state_version == version);
        assert!(has_version(&cluster, 2));
        cluster.trials[&last].send_replace(Arc::default());
        cluster.until("the version has risen", |cluster| has_version(cluster, VERSION)).await;
        cluster.end().await;
    }
}
