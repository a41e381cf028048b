//! Runs a gateway on its own thread, because tests block while they control the chain.

use std::net::SocketAddr;
use std::thread::JoinHandle;

use sidecar_gateway::{Config, Gateway};
use tokio::sync::oneshot;

/// The gateway stops when this value is dropped.
pub(super) struct GatewayThread {
    pub(super) address: SocketAddr,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl GatewayThread {
    pub(super) fn start(listen: SocketAddr, node: &str) -> Self {
        let config = Config { listen, endpoints: vec![node.into()], ..Config::DEFAULT };
        let (bound, address) = std::sync::mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let serve = async move {
            let gateway = Gateway::bind(config).await.unwrap();
            bound.send(gateway.address()).unwrap();
            tokio::select! {
                never = gateway.run() => match never {},
                _ = stopped => {}
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let thread = std::thread::spawn(move || runtime.block_on(serve));
        Self { address: address.recv().unwrap(), stop, thread }
    }

    /// Closes all sockets, and returns the address that is free now.
    pub(super) fn stop(self) -> SocketAddr {
        drop(self.stop);
        self.thread.join().unwrap();
        self.address
    }
}
