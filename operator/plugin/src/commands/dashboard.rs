//! `dashboard`: a read-only page with all nodes, served on loopback.
//!
//! `server` decides who may read, `cluster` reads with the user's kubectl, and `cache` limits how often. The files in `page`
//! are served as they are.

mod browser;
mod cache;
mod cluster;
mod server;

use std::net::Ipv4Addr;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use tokio::net::TcpListener;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::output;
use cluster::Cluster;
use sidecar_util::random;

/// Open a read-only dashboard of your validators and miners in the browser.
///
/// The dashboard is served on 127.0.0.1 until you press Ctrl-C. It reads the cluster with your credentials, and is only
/// accessible from a browser that has opened the printed URL.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Show validators and miners in all namespaces
  kubectl mycelium dashboard -A

  # Use a fixed port, for bookmarks or an SSH tunnel, and only print the URL
  kubectl mycelium dashboard --port 8480 --no-browser")]
pub(crate) struct Args {
    /// Show validators and miners in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Port to listen on at 127.0.0.1. Default: any free port.
    #[arg(long)]
    port: Option<u16>,
    /// Print the URL without opening a browser.
    #[arg(long)]
    no_browser: bool,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let port = args.port.unwrap_or(0);
    let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, port))).with_context(|| {
        format!("cannot listen on 127.0.0.1:{port}: choose another --port, or leave it out to get a free one")
    })?;
    // A wrong context or a login prompt belongs in the terminal, before a browser covers it.
    Workload::list(kubectl, args.all_namespaces)?;
    let cluster = Cluster::new(kubectl.clone(), args.all_namespaces);

    let result = runtime.block_on(serve(listener, cluster, !args.no_browser));
    // Do not wait for a kubectl that waits for the cluster.
    runtime.shutdown_background();
    result.map(|()| ExitCode::SUCCESS)
}

async fn serve(listener: TcpListener, cluster: Cluster, opens_browser: bool) -> Result<()> {
    let token = format!("{:032x}", random::value::<u128>());
    // Browsers do not send the fragment. The page moves the token from there to its own storage.
    let address = format!("http://{}/#token={token}", listener.local_addr()?);
    output::print(&format!("{address}\n"))?;
    output::note("The dashboard runs at this address. Press Ctrl-C to stop it.");

    let redirect = opens_browser.then(|| browser::open(&address));
    if let Some(Err(error)) = &redirect {
        output::note(&format!("Open the address yourself: {error:#}"));
    }
    tokio::select! {
        result = axum::serve(listener, server::router(cluster, &token)).into_future() => Ok(result?),
        result = tokio::signal::ctrl_c() => Ok(result?),
    }
}
