//! Checks that the published axon of each workload is reachable, by connecting to it as a peer would.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use sidecar_util::check_public_ip;
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::stores::Stores;
use crate::cluster::triggers::Triggers;
use crate::model::workload::WorkloadKey;

/// Interval between reachability checks of each axon.
const INTERVAL: Duration = Duration::from_mins(1);
/// Connection timeout. Peers give up after a similar time.
const DEADLINE: Duration = Duration::from_secs(5);
/// Maximum number of concurrent connections.
const CONCURRENCY: usize = 32;

/// Whether each published axon accepts connections.
#[derive(Default)]
pub(crate) struct Axons(Mutex<HashMap<WorkloadKey, bool>>);

impl Axons {
    /// Returns the result of the last check, or `None` if the workload has no axon on the chain or has not been checked
    /// yet.
    pub(crate) fn is_reachable(&self, key: &WorkloadKey) -> Option<bool> {
        self.0.lock().get(key).copied()
    }

    /// Checks all axons periodically until `stop`, and triggers the workloads whose result changes.
    pub(crate) async fn run(&self, stores: &Stores, triggers: &Triggers, stop: CancellationToken) {
        let rounds = async {
            stores.ready().await;
            let mut rounds = interval(INTERVAL);
            loop {
                rounds.tick().await;
                for key in self.connect_to_all(published(stores)).await {
                    triggers.workload(&key);
                }
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Checks all axons once, and returns the workloads whose result has changed.
    async fn connect_to_all(&self, axons: Vec<(WorkloadKey, SocketAddr, bool)>) -> Vec<WorkloadKey> {
        let connect = async |(key, address, allow_private): (WorkloadKey, SocketAddr, bool)| {
            // A neuron can publish any address, including that of another host on the operator's private network.
            let allowed = check_public_ip("axon", address.ip(), allow_private).is_ok();
            let connected = allowed && matches!(timeout(DEADLINE, TcpStream::connect(address)).await, Ok(Ok(_)));
            (key, connected)
        };
        let results = futures::stream::iter(axons).map(connect).buffer_unordered(CONCURRENCY).collect().await;
        let mut known = self.0.lock();
        let before = std::mem::replace(&mut *known, results);
        known.iter().filter(|(key, result)| before.get(key) != Some(result)).map(|(key, _)| key.clone()).collect()
    }
}

/// Returns each workload that has an axon on the chain, with the axon's address and whether the workload's Network
/// allows private addresses.
fn published(stores: &Stores) -> Vec<(WorkloadKey, SocketAddr, bool)> {
    let networks = stores.all_networks();
    let allows = |name: &str| {
        let network = networks.iter().find(|network| network.metadata.name.as_deref() == Some(name));
        network.is_some_and(|network| network.spec.allows_private_addresses())
    };
    let mut axons = Vec::new();
    stores.visit_workloads(|key, network, status| {
        let axon = status.neuron.as_ref().and_then(|neuron| neuron.axon.as_ref()?.endpoint.parse().ok());
        axons.extend(axon.map(|address| (key.clone(), address, allows(network))));
    });
    axons
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::fixtures::key;

    #[tokio::test]
    async fn an_axon_is_reachable_while_it_accepts_connections_at_an_allowed_address() {
        // Reserve the port, so that no other test gets it after the listener is closed.
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = reserved.local_addr().unwrap();
        let (axons, listener) = (Axons::default(), TcpListener::bind(address).await.unwrap());
        assert_eq!(axons.is_reachable(&key()), None);
        axons.connect_to_all(vec![(key(), address, true)]).await;
        assert_eq!(axons.is_reachable(&key()), Some(true));
        axons.connect_to_all(vec![(key(), address, false)]).await;
        assert_eq!(axons.is_reachable(&key()), Some(false), "peers on the internet cannot use a private address");
        drop(listener);
        axons.connect_to_all(vec![(key(), address, true)]).await;
        assert_eq!(axons.is_reachable(&key()), Some(false));
        axons.connect_to_all(Vec::new()).await;
        assert_eq!(axons.is_reachable(&key()), None);
    }
}
