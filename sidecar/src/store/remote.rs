//! Forwards to the store of a group of which this process is not a member. It serves the containers of a miner or
//! validator, and the `store connect` command.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::{FutureExt as _, Stream};
use sidecar_etcd::Remote;
use sidecar_util::config::{NetworkConfig, RemoteStore};
use sidecar_util::{Hotkey, Sign};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::transport::server::Connected;
use tracing::{error, info};

use crate::group::identity;
use crate::group::rpc::channel;
use crate::group::store_socket::StoreSocket;
use crate::group::tls::PeerTls;

/// Delay before the store's socket is opened again after an error.
const RETRY: Duration = Duration::from_secs(10);

/// A function that returns the remote store that this pod's containers should use, if the Network has one.
type Choice = fn(&NetworkConfig) -> Option<RemoteStore>;

/// Proxies the remote store that `choose` selects to this pod's containers until `stop`. Waits while the Network has no
/// remote store.
pub(crate) async fn run(
    mut networks: watch::Receiver<Arc<NetworkConfig>>,
    choose: Choice,
    key: Arc<dyn Sign>,
    socket: StoreSocket,
    stop: CancellationToken,
) {
    let has_store = |network: &Arc<NetworkConfig>| choose(network).is_some();
    loop {
        let found = match stop.run_until_cancelled(networks.wait_for(has_store)).await {
            Some(Ok(network)) => choose(&network),
            _ => return,
        };
        let Some(found) = found else { continue };
        // A panic must not end the signer.
        let offered = AssertUnwindSafe(offer(found, &mut networks, choose, &key, &socket, &stop)).catch_unwind().await;
        if let Err(error) = offered.unwrap_or_else(|_| Err(anyhow::anyhow!("the client of the store has panicked"))) {
            error!(error = format!("{error:#}"), "the containers of this pod cannot use the store: will retry");
            let _ = stop.run_until_cancelled(tokio::time::sleep(RETRY)).await;
        }
    }
}

/// Proxies one group's store until `stop`, or until the network file no longer selects that group.
async fn offer(
    store: RemoteStore,
    networks: &mut watch::Receiver<Arc<NetworkConfig>>,
    choose: Choice,
    key: &Arc<dyn Sign>,
    socket: &StoreSocket,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let (group, stop) = (store.group.clone(), stop.child_token());
    let (known, followed) = watch::channel(store);
    // Create the certificate first, so that the socket only exists once the hotkey is able to sign.
    let Some(tls) = stop.run_until_cancelled(certify(key, &followed)).await else { return Ok(()) };
    let tls = tls?;
    let Some(claimed) = stop.run_until_cancelled(socket.bind()).await else { return Ok(()) };
    let (_socket, incoming) = claimed?;
    let follow = async {
        while networks.changed().await.is_ok() {
            let Some(store) = choose(&networks.borrow_and_update()).filter(|store| store.group == group) else {
                info!("the Network has another store");
                stop.cancel();
                break;
            };
            known.send_if_modified(|known| std::mem::replace(known, store.clone()) != store);
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        served = connect((key.clone(), tls), followed, incoming, &stop) => served,
        () = follow => Ok(()),
    }
}

/// Creates the TLS identity for connecting to a group's validators, with a certificate that the hotkey signs.
pub(crate) async fn certify(key: &Arc<dyn Sign>, store: &watch::Receiver<RemoteStore>) -> anyhow::Result<PeerTls> {
    let (group, listed) = (store.borrow().group.clone(), store.clone());
    let is_validator =
        move |hotkey: &Hotkey| listed.borrow().validators.iter().any(|validator| validator.hotkey == *hotkey);
    identity(key, &group, Arc::new(is_validator)).await.context("cannot create a TLS identity")
}

/// Forwards the etcd requests of `incoming` connections to the group's validators until `stop`.
pub(crate) async fn connect<S>(
    (key, tls): (Arc<dyn Sign>, PeerTls),
    mut store: watch::Receiver<RemoteStore>,
    incoming: impl Stream<Item = io::Result<S>>,
    stop: &CancellationToken,
) -> anyhow::Result<()>
where
    S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let group = store.borrow_and_update().group.clone();
    let config = tls.store_client()?;
    let channels = |store: &RemoteStore| -> Vec<(String, Channel)> {
        let channel = |address: &String| (address.clone(), channel(config.clone(), address.clone()));
        store.validators.iter().map(|validator| channel(&validator.address)).collect()
    };
    let (members, all) = watch::channel(channels(&store.borrow()));
    let follow = async {
        while store.changed().await.is_ok() {
            members.send_replace(channels(&store.borrow_and_update()));
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = sidecar_etcd::forward(incoming, Remote { group, key, members: all }, stop.clone()) => Ok(()),
        () = follow => Ok(()),
        never = tls.keep_valid() => match never {},
    }
}
