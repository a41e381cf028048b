//! `store connect`: runs a local proxy to a group's store.

use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use sidecar_util::config::{Member, RemoteStore};
use sidecar_util::{Sign, ValueError};
use tokio::sync::watch;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::server::TcpIncoming;
use tracing::info;

use super::{StoreCallerArgs, read_key};
use crate::args::DEFAULTS;
use crate::net::socket::bind_socket;
use crate::network_file::check_peer;
use crate::signals::stop_token;
use crate::store::StoreAddress;
use crate::store::remote::{certify, connect};
use crate::telemetry::{self, LogFormat};

/// Arguments of `store connect`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectArgs {
    /// The group and the hotkey.
    #[command(flatten)]
    caller: StoreCallerArgs,
    /// Validator to connect to, as HOTKEY@HOST:PORT. The connection is rejected if the server presents a different
    /// hotkey. Can be repeated
    #[arg(long = "validator", env = "MYCELIUM_STORE_VALIDATORS", value_delimiter = ',', required = true, value_parser = validator)]
    validators: Vec<Member>,
    /// Listen address: a Unix socket, accessible to the current user and group, or a loopback URL such as
    /// `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE_LISTEN", default_value = DEFAULTS.store_listen)]
    listen: StoreAddress,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
    /// Log filter in `RUST_LOG` syntax
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    log: String,
}

/// Parses a validator in the form HOTKEY@HOST:PORT.
fn validator(text: &str) -> Result<Member, ValueError> {
    let (hotkey, address) =
        text.split_once('@').ok_or_else(|| ValueError::new("--validator", text, "is not HOTKEY@HOST:PORT"))?;
    let hotkey = hotkey.parse::<sidecar_util::Hotkey>().map_err(|error: ValueError| error.of_field("--validator"))?;
    check_peer(address).map_err(|error| error.of_field("--validator"))?;
    Ok(Member::new(hotkey, address))
}

/// Runs `mycelium-sidecar store connect` until a signal.
///
/// # Errors
/// The hotkey file or the address cannot be used.
pub(super) async fn run(args: &ConnectArgs) -> anyhow::Result<()> {
    let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
    let stop = stop_token()?;
    let key: Arc<dyn Sign> = Arc::new(read_key(&args.caller)?);
    let store =
        RemoteStore { group: args.caller.group.clone(), validators: args.validators.clone(), for_validators: false };
    let (_known, store) = watch::channel(store);
    let hotkey = key.hotkey();
    let tls = certify(&key, &store).await?;
    match &args.listen {
        StoreAddress::Socket(path) => {
            let incoming = UnixListenerStream::new(bind_socket("--listen", path)?);
            info!(%hotkey, address = %args.listen, "store is open");
            connect((key, tls), store, incoming, &stop).await?;
            std::fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
        }
        StoreAddress::Tcp(address) => {
            let incoming =
                TcpIncoming::bind(*address).with_context(|| format!("--listen: cannot listen on {address}"))?;
            info!(%hotkey, address = %StoreAddress::Tcp(incoming.local_addr()?), "store is open");
            connect((key, tls), store, incoming.with_nodelay(Some(true)), &stop).await
        }
    }
}
