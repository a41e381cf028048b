//! Accepts the connections of a remote signer, within the limits that all listeners of the sidecar share.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sidecar_signer::Server;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::net::connections::{HTTP1, Limits, accept, serve_http};
use crate::signals::stop_token;

/// Connection limits of the remote signer. Clients keep their connections open between requests, and idle connections
/// are closed when room is needed.
const LIMITS: Limits = Limits { connections_max: 256, of_address_max: 64, patience: Duration::from_mins(5) };

/// Runs the remote signer on the address `listen`, until it receives a shutdown signal.
///
/// # Errors
/// The address cannot be used.
pub(crate) async fn run(server: Server, listen: &str) -> anyhow::Result<()> {
    let listener = TcpListener::bind(listen).await.with_context(|| format!("--listen: cannot listen on {listen}"))?;
    server.log_start(listener.local_addr()?);
    let server = Arc::new(server);
    let stop = stop_token()?;
    tokio::join!(serve(listener, server.clone(), &stop), server.follow_chain(&stop));
    info!("remote signer stopped");
    Ok(())
}

/// Serves clients until `stop`.
async fn serve(listener: TcpListener, server: Arc<Server>, stop: &CancellationToken) {
    let serve = |stream, address, place| {
        let (server, stop) = (server.clone(), stop.clone());
        async move {
            let (stream, client) = match server.secure(stream).await {
                Ok(secured) => secured,
                Err(error) => return info!(client = ?address, %error, "connection rejected"),
            };
            let client = Arc::new(client);
            let answer = |request| {
                let (server, client) = (server.clone(), client.clone());
                async move { server.answer(&client, request).await }
            };
            serve_http(&HTTP1, (stream, place), stop, answer).await;
        }
    };
    accept(TcpListenerStream::new(listener), LIMITS, stop, |_| {}, serve).await;
}
