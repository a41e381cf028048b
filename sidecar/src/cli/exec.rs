//! `mycelium-sidecar exec`: runs a command with a public-key-only wallet and the signing hook.
//!
//! The command replaces this process, so it receives all signals, and pm2 or systemd sees its exit code. As a result,
//! no process remains to remove the files afterwards. They contain nothing secret, and the next start reuses them.

use std::env;
use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use sha2::{Digest as _, Sha256};
use sidecar_client::{Address, Client};
use sidecar_util::http::{HotkeySwapped, StatusBody};
use sidecar_util::wallet::WalletMode;
use sidecar_util::{CryptoType, Hotkey, random};
use tokio::time::{Instant, sleep};

use crate::args::DEFAULTS;
use crate::wallet::files::{self, check_name};

/// Timeout for each status request to the sidecar.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between status requests while the sidecar is starting.
const RETRY: Duration = Duration::from_millis(200);

/// Exit code if the command does not exist, as in a shell.
const NOT_FOUND: u8 = 127;
/// Exit code if the command exists but cannot be run, as in a shell.
const NOT_EXECUTABLE: u8 = 126;

/// Arguments of `exec`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ExecArgs {
    /// Path to the sidecar's Unix socket
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    socket: PathBuf,
    /// Wallet name that your validator or miner uses
    #[arg(long, env = "BT_WALLET_NAME", default_value = DEFAULTS.wallet_name)]
    wallet_name: String,
    /// Hotkey name that your validator or miner uses
    #[arg(long, env = "BT_WALLET_HOTKEY", default_value = DEFAULTS.wallet_name)]
    wallet_hotkey: String,
    /// Directory to write the wallet to, for code that ignores `BT_WALLET_PATH`. An existing wallet is never
    /// overwritten. Default: a directory in `~/.local/state/mycelium`
    #[arg(long)]
    wallet_path: Option<PathBuf>,
    /// Seconds to wait for the sidecar to start and read the chain
    #[arg(long, default_value_t = DEFAULTS.exec_wait_s)]
    wait_s: u64,
    /// Command to run, followed by its arguments
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// Waits for the sidecar, writes the wallet and the hook, and returns the command with its environment variables set.
///
/// # Errors
/// The sidecar does not respond or has no public wallet, or the files cannot be written.
pub(super) async fn prepare(args: &ExecArgs) -> anyhow::Result<Command> {
    let wallet_name = check_name("--wallet-name", &args.wallet_name)?;
    let hotkey_name = check_name("--wallet-hotkey", &args.wallet_hotkey)?;
    // Use an absolute path, because the command may change its working directory.
    let socket = std::path::absolute(&args.socket).context("--socket")?;
    let status = wait_for_sidecar(&socket, Duration::from_secs(args.wait_s)).await?;
    let crypto = status.hotkey_scheme.as_deref().and_then(CryptoType::parse).unwrap_or_default();

    let directory = own_directory(status.hotkey)?;
    let wallets = match &args.wallet_path {
        Some(path) => std::path::absolute(expand_home(path)).context("--wallet-path")?,
        None => directory.join("wallets"),
    };
    let wallet = wallets.join(&wallet_name);
    files::write_hotkey(&wallet, &hotkey_name, (status.hotkey, crypto), None)?;
    match (&status.neuron, status.chain.hotkey_successor, &status.chain.error) {
        (Some(neuron), ..) => files::write_coldkey(&wallet, neuron.coldkey)?,
        (None, Some(successor), _) => eprintln!("warning: {}", HotkeySwapped { successor }),
        (None, None, Some(error)) => eprintln!("warning: the coldkey of hotkey {} is unknown: {error}", status.hotkey),
        (None, None, None) => eprintln!(
            "warning: hotkey {} is not registered on subnet {}, so its coldkey is unknown: register it, and start again",
            status.hotkey, status.netuid
        ),
    }
    let hook = directory.join(hook_name(&socket));
    let wallet_status = status.wallet.as_ref().context("the sidecar has no wallet")?;
    files::write_hook(&hook, (status.hotkey, crypto), &socket, wallet_status)?;
    if let Some(neuron) = &status.neuron {
        files::write_coldkey(&hook.join(files::FALLBACK_WALLET), neuron.coldkey)?;
    }

    let python_path = files::python_path(hook);
    let (program, arguments) = args.command.split_first().context("give a command after `--`")?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("PYTHONPATH", python_path.context("the hook's directory cannot be in PYTHONPATH: change XDG_STATE_HOME")?)
        .env("MYCELIUM_SOCKET", socket)
        .env("BT_WALLET_PATH", wallets)
        .env("BT_WALLET_NAME", wallet_name)
        .env("BT_WALLET_HOTKEY", hotkey_name)
        // Without this, bittensor 10.4 and 10.5 ignore the flags of the command.
        .env("BT_NO_PARSE_CLI_ARGS", env::var_os("BT_NO_PARSE_CLI_ARGS").unwrap_or_else(|| "false".into()));
    Ok(command)
}

/// Replaces this process by the command. Returns only if the command cannot start.
pub(super) fn replace(mut command: Command) -> ExitCode {
    let error = command.exec();
    eprintln!("error: cannot run `{}`: {error}: check the command after `--`", command.get_program().display());
    ExitCode::from(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE })
}

/// Polls the sidecar until it has read the metagraph, and returns its status. The wait is needed because a process
/// manager starts the sidecar and the validator at the same time.
async fn wait_for_sidecar(socket: &Path, limit: Duration) -> anyhow::Result<StatusBody> {
    let client = Client::new(Address::Socket(socket.to_owned()), TIMEOUT);
    let started = Instant::now();
    let mut has_told = false;
    loop {
        let problem = match client.status().await {
            Ok(status) if status.wallet.as_ref().is_none_or(|wallet| wallet.mode != WalletMode::Sidecar) => bail!(
                "the sidecar at `{}` does not sign for a wallet: start it with `--wallet-mode sidecar`",
                socket.display()
            ),
            Ok(status) if status.chain.block.is_some() => return Ok(status),
            Ok(status) => anyhow!("the sidecar has not read the chain: {}", status.chain.error.unwrap_or_default()),
            Err(error) => error.into(),
        };
        if started.elapsed() >= limit {
            return Err(problem.context(format!("the command was not started after {} s (--wait-s)", limit.as_secs())));
        }
        if !has_told && started.elapsed() >= TIMEOUT {
            eprintln!("waiting for up to {} s: {problem}", limit.as_secs());
            has_told = true;
        }
        sleep(RETRY).await;
    }
}

/// Creates and returns the directory for a hotkey's wallet and hook. Python runs code from it, so no other user may
/// write there.
fn own_directory(hotkey: Hotkey) -> anyhow::Result<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let state = state.or_else(|| env::home_dir().map(|home| home.join(".local/state")));
    if let Some(directory) = state.map(|state| state.join("mycelium").join(hotkey.to_string()))
        && DirBuilder::new().recursive(true).mode(0o755).create(&directory).is_ok()
    {
        return Ok(directory);
    }
    // Service accounts often have no writable home. Use a random name, because another user could create a directory
    // with a predictable name first.
    let directory = env::temp_dir().join(format!("mycelium-{:032x}", random::value::<u128>()));
    let created = DirBuilder::new().mode(0o755).create(&directory);
    created.context("cannot create a directory for the wallet: set XDG_STATE_HOME to a writable directory")?;
    Ok(directory)
}

/// Returns the name of the hook's directory. It differs for each sidecar and hook version, because running programs
/// load the hook's files lazily.
fn hook_name(socket: &Path) -> String {
    let hash = Sha256::new_with_prefix(socket.as_os_str().as_encoded_bytes());
    let hash = files::HOOK.iter().fold(hash, |hash, (_, content)| hash.chain_update(content));
    format!("hook-{}", hex::encode(&hash.finalize()[..6]))
}

/// Expands a leading `~` to the home directory, because pm2 and systemd do not.
fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_owned(),
    }
}
