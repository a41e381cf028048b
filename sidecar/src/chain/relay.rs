//! The relay: the port through which a pod's containers reach the chain.
//!
//! A new connection is forwarded to the endpoint that the sidecar is using, or to the next endpoint that responds. When
//! the sidecar switches endpoints, the relay closes the connection, and the SDKs reconnect. The subnet's code therefore
//! fails over from a gateway that is down, and returns to it once it recovers.

use std::sync::Arc;
use std::time::Duration;

use sidecar_metagraph::ChainView;
use sidecar_transport::relay::Relay;
use sidecar_util::config::NetworkConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Maximum number of relayed connections, which matches what a gateway accepts from one address. Further clients wait.
const CONNECTIONS_MAX: usize = 256;

/// Pause after a failure to accept a connection, which usually means that no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

type Networks = watch::Receiver<Arc<NetworkConfig>>;
type Views = watch::Receiver<Arc<ChainView>>;

/// Relays connections until `stop`.
pub(crate) async fn run(listener: TcpListener, networks: Networks, views: Views, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(connections.spawn(connection(client, networks.clone(), views.clone()))),
                Err(error) => {
                    warn!(%error, "cannot accept a connection to the chain");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

async fn connection(client: TcpStream, networks: Networks, mut views: Views) {
    let mut endpoints = networks.borrow().endpoints.clone();
    let in_use = views.borrow_and_update().endpoint.clone();
    endpoints.sort_by_key(|endpoint| Some(endpoint) != in_use.as_ref());
    let Some((relay, endpoint)) = Relay::open(client, &endpoints).await else { return };
    let moved = async {
        while views.changed().await.is_ok() {
            let view = views.borrow_and_update();
            if view.is_following() && view.endpoint.as_ref() != Some(endpoint) {
                return;
            }
        }
    };
    tokio::select! {
        () = relay.run() => {}
        () = moved => {}
    }
}
