//! `dashboard`: serves a read-only web page with all workloads on the loopback interface.
//!
//! `server` authorises requests, `cluster` reads the data with the user's kubectl, and `cache` limits how often it is
//! read. The files in `page` are served unchanged.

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
///
/// The command needs the same permissions as `why` and, for CPU and memory, permission to get nodes/proxy.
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
    // Read the cluster once, so that a wrong context or a login prompt appears before the browser covers the terminal.
    Workload::list(kubectl, args.all_namespaces)?;
    let cluster = Cluster::new(kubectl.clone(), args.all_namespaces);

    let result = runtime.block_on(serve(listener, cluster, !args.no_browser));
    // Do not wait for kubectl processes that are still waiting for the cluster.
    runtime.shutdown_background();
    result.map(|()| ExitCode::SUCCESS)
}

async fn serve(listener: TcpListener, cluster: Cluster, opens_browser: bool) -> Result<()> {
    let token = format!("{:032x}", random::value::<u128>());
    // Browsers do not send the URL fragment to the server. The page moves the token from there into browser storage.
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
