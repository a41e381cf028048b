//! Command-line flags for `import`.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};

use super::{git, service, settings, text};
use crate::help::heading;
use crate::output::Format;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Role {
    Validator,
    Miner,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum AcceptedLimitation {
    NoDocker,
    NoDockerNetwork,
    NoGpu,
    NoLocalhost,
    NoPm2,
    NoUfw,
}

/// Generate Kubernetes manifests from a Compose file or a pm2 configuration.
///
/// The command does not need a cluster. It prints the manifests to standard output, and prints warnings, published
/// ports and next steps to standard error. Do not commit the output to git: it contains a Secret with the values from
/// `.env`. If you redirect the output to a file, only you can read that file.
///
/// To migrate a running validator or miner in one step, use `adopt` instead.
#[derive(Clone, clap::Args)]
#[command(after_help = "Examples:
  # Import a Compose validator, and print the steps to copy its data
  kubectl mycelium import compose.yaml --netuid 7 > validator.yaml

  # Import a running pm2 app, and auto-update from its git branch
  pm2 jlist | kubectl mycelium import - > validator.yaml

  # Run a pm2 app from a container image
  kubectl mycelium import ecosystem.config.js --image registry.example/subnet:1.4.2

  # Run a pm2 command line from a git repository, and follow its default branch
  kubectl mycelium import 'pm2 start neurons/validator.py -- --netuid 7' --git URL")]
pub(crate) struct Args {
    /// Compose file, `pm2 jlist` output, pm2 ecosystem file, script that calls `pm2 start`, quoted `pm2 start` command,
    /// or `-` for standard input.
    #[arg(value_name = "FILE", required = true)]
    pub(crate) input: Option<PathBuf>,
    /// Subnet ID, if it cannot be detected.
    #[arg(long, help_heading = heading::SUBNET)]
    pub(crate) netuid: Option<u16>,
    /// Whether to create a Validator or a Miner, if the role cannot be detected.
    #[arg(long, help_heading = heading::SUBNET)]
    pub(crate) role: Option<Role>,
    /// Compose service or pm2 app that runs the validator or miner. Repeat for other services that also need the
    /// wallet. By default, miners with different hotkeys each become a separate Miner.
    #[arg(long, value_name = "NAME", help_heading = heading::SERVICES)]
    pub(crate) service: Vec<String>,
    /// Exclude this service.
    #[arg(long, value_name = "NAME", help_heading = heading::SERVICES)]
    pub(crate) skip: Vec<String>,
    /// Enable this Compose profile, or pm2's `env_NAME` section.
    #[arg(long, value_name = "NAME", help_heading = heading::SERVICES)]
    pub(super) profile: Vec<String>,
    /// Compose project to stop and copy from in the printed steps, as listed by `docker compose ls`. Default: the name
    /// that Compose would use.
    #[arg(long, value_name = "NAME", help_heading = heading::SERVICES)]
    pub(super) project_name: Option<String>,
    /// Read environment variables from this file. Default: `.env` next to the imported file, if it exists.
    #[arg(long, value_name = "FILE", help_heading = heading::ENVIRONMENT)]
    pub(super) env_file: Vec<PathBuf>,
    /// Set an environment variable for `${NAME}` substitution and for pm2 apps. If VALUE is omitted, it is taken from
    /// your shell.
    #[arg(short, long, value_name = "NAME[=VALUE]", help_heading = heading::ENVIRONMENT)]
    pub(super) env: Vec<String>,
    /// Container image for the validator or miner, or for the named service.
    #[arg(long, value_name = "[SERVICE=]IMAGE", help_heading = heading::CODE)]
    pub(crate) image: Vec<String>,
    /// Auto-update this service whenever its tag points to a new image, as Watchtower does.
    #[arg(long, value_name = "NAME", help_heading = heading::CODE)]
    pub(super) follow: Vec<String>,
    /// Git repository to run a pm2 app from. Default without --image: the remote of the clone that contains FILE.
    #[arg(long, value_name = "URL", help_heading = heading::CODE)]
    pub(super) git: Option<String>,
    /// Git branch or tag to follow for auto-updates. Default: the clone's current branch or, with --git, the
    /// repository's default branch.
    #[arg(long = "ref", value_name = "NAME", conflicts_with = "revision", help_heading = heading::CODE)]
    pub(super) git_ref: Option<String>,
    /// Pin the code to this git commit, without auto-updates. Takes a full commit hash, as printed by
    /// `git rev-parse HEAD`, not a revision number from `history`.
    #[arg(long, value_name = "HASH", value_parser = git::revision, help_heading = heading::CODE)]
    pub(crate) revision: Option<String>,
    /// Name of the Validator or Miner resource. Default: `snNETUID`, followed by the wallet and hotkey names unless
    /// they are `default`.
    #[arg(long, value_parser = name::<47>, help_heading = heading::SUBNET)]
    pub(super) name: Option<String>,
    /// Name of an existing Network resource to use, not a chain name such as finney. Default: generate a Network named
    /// `netuid-NETUID` that connects through the gateway, or `test-NETUID` if the imported file uses testnet.
    #[arg(long, value_name = "NAME", value_parser = name::<54>, help_heading = heading::SUBNET)]
    pub(crate) network: Option<String>,
    /// Name of the Secret that stores the hotkey. Default: `hotkey-WALLET-HOTKEY`.
    #[arg(long, value_name = "NAME", value_parser = name::<253>, help_heading = heading::WALLET)]
    pub(super) hotkey_secret: Option<String>,
    /// Size of each PersistentVolumeClaim (PVC). Default: 10Gi, or 30Gi when auto-updating from a git repository.
    #[arg(long, value_name = "SIZE", value_parser = size, help_heading = heading::DATA)]
    pub(super) volume_size: Option<String>,
    /// Print the commands that copy all existing data, and delay the first start until you run `kubectl mycelium
    /// start`. With `--with-data=false`, the pod starts at once with empty volumes.
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true", help_heading = heading::DATA)]
    pub(super) with_data: bool,
    /// Allow access to the host's Docker daemon, and preserve settings such as `privileged`. The subnet's code can then
    /// read every key on that host.
    #[arg(long, help_heading = heading::HOST)]
    pub(super) allow_host_access: bool,
    /// Expose the hotkey's private key to the subnet's code. Sets `wallet.mode: Mounted`, and preserves environment
    /// variables and files that contain the key. Pass NAME to confirm that an ambiguously named variable or file
    /// contains the hotkey.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    #[arg(help_heading = heading::WALLET)]
    pub(super) mount_hotkey: Option<Vec<String>>,
    /// Include an environment variable or file that was wrongly detected as a wallet key.
    #[arg(long, value_name = "NAME", value_delimiter = ',', help_heading = heading::WALLET)]
    pub(crate) not_a_key: Vec<String>,
    /// Wallet and hotkey names, if they cannot be detected.
    #[arg(long, value_name = "WALLET/HOTKEY", value_parser = wallet, help_heading = heading::WALLET)]
    pub(super) wallet: Option<(String, String)>,
    /// Load the signing hook through `PYTHONPATH`, for images whose Python was installed by uv. If the image sets
    /// `PYTHONPATH` itself, pass that value as DIRS.
    #[arg(long, value_name = "DIRS", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(help_heading = heading::WALLET)]
    pub(super) python_path: Option<String>,
    /// Allow the hotkey to call the contract at this address, without sending funds.
    #[arg(long, value_name = "ADDRESS", help_heading = heading::WALLET)]
    pub(super) contract: Vec<sidecar_util::Coldkey>,
    /// Publish a container port on the host, in Compose syntax: `8091`, `80:8080` or `127.0.0.1:4001:4001/udp`.
    #[arg(long, value_name = "PORT", help_heading = heading::NETWORKING)]
    pub(super) port: Vec<String>,
    /// Do not publish this host port.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', help_heading = heading::NETWORKING)]
    pub(super) close_port: Vec<u16>,
    /// Include an environment variable from `pm2 jlist` that would otherwise be dropped.
    #[arg(long, value_name = "NAME", value_delimiter = ',', help_heading = heading::ENVIRONMENT)]
    pub(super) keep_env: Vec<String>,
    /// Copy and persist a directory that the Compose container writes to outside its volumes. Use `docker diff` to find
    /// such directories.
    #[arg(long, value_name = "PATH", value_parser = container_directory, help_heading = heading::DATA)]
    pub(crate) keep_path: Vec<String>,
    /// The absolute paths of `adopt --copy`.
    #[arg(skip)]
    pub(crate) copied: Vec<PathBuf>,
    /// Override the start command, for example with the command that a wrapper script would run.
    #[arg(long, value_name = "LINE", help_heading = heading::CODE)]
    pub(super) command: Option<String>,
    /// Shell commands that install the repository. Default: install from its lock file or requirements.
    #[arg(long, value_name = "LINE", help_heading = heading::CODE)]
    pub(super) install: Option<String>,
    /// Install this Debian package, if the repository depends on it.
    #[arg(long, value_name = "NAME", value_delimiter = ',', help_heading = heading::CODE)]
    pub(super) package: Vec<String>,
    /// Run this service to completion before the validator or miner starts.
    #[arg(long, value_name = "NAME", help_heading = heading::SERVICES)]
    pub(super) once: Vec<String>,
    /// Run this service alongside the validator or miner, even though it sets `restart: "no"`.
    #[arg(long, value_name = "NAME", help_heading = heading::SERVICES)]
    pub(super) keep_running: Vec<String>,
    /// Pin the pod to the Kubernetes node with this hostname. Default if the subnet's code uses Docker: this machine.
    #[arg(long, value_name = "NAME", help_heading = heading::HOST)]
    pub(super) machine: Option<String>,
    /// Host directory that the subnet's code mounts into the Docker containers that it starts.
    #[arg(long, value_name = "PATH", requires = "allow_host_access", help_heading = heading::HOST)]
    pub(super) host_path: Vec<PathBuf>,
    /// ID of the Unix group that may request signatures and write to the volumes. If the entrypoint switches user, for
    /// example with gosu, pass that user's group.
    #[arg(long, value_name = "GID", help_heading = heading::WALLET)]
    pub(super) group: Option<u16>,
    /// Number of NVIDIA GPUs to allocate to the validator or miner.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..), help_heading = heading::HOST)]
    pub(super) gpus: Option<u8>,
    /// Memory limit of the validator or miner, in place of `mem_limit` or `max_memory_restart`. 0 removes the limit.
    #[arg(long, value_name = "SIZE", value_parser = memory, help_heading = heading::HOST)]
    pub(super) memory_limit: Option<u64>,
    /// Map a hostname to an IP address inside the pod, for example `host.docker.internal` to your machine's address.
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = host, help_heading = heading::NETWORKING)]
    pub(super) add_host: Vec<(String, IpAddr)>,
    /// Runtime class for the pod, such as `nvidia`.
    #[arg(long, value_name = "NAME", help_heading = heading::HOST)]
    pub(super) runtime_class: Option<String>,
    /// Continue even though the subnet's code uses a feature that will be unavailable in the pod.
    #[arg(long, value_name = "LACK", value_delimiter = ',', help_heading = heading::HOST)]
    pub(super) accept: Vec<AcceptedLimitation>,
    /// Continue without this Compose or pm2 setting, whose meaning the pod cannot keep. The error gives its name.
    #[arg(long, value_name = "SETTING", value_delimiter = ',', help_heading = heading::SERVICES)]
    pub(super) drop: Vec<String>,
    /// Also list harmless changes and omissions.
    #[arg(short, long)]
    pub(super) verbose: bool,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
    pub(crate) output: Format,
}

fn name<const LENGTH: usize>(text: &str) -> Result<String> {
    let is_valid = !text.is_empty() && text::slug(text, LENGTH) == text;
    ensure!(is_valid, "use at most {LENGTH} lowercase letters, digits and single dashes");
    Ok(text.into())
}

pub(crate) fn container_directory(text: &str) -> Result<String> {
    let path = text.trim_end_matches('/');
    let is_plain = path.split('/').skip(1).all(|part| !matches!(part, "" | "." | "..")) && !path.contains([':', '$']);
    ensure!(
        path.starts_with('/') && is_plain,
        "enter the absolute path of a directory in the container, such as /app/data"
    );
    Ok(path.into())
}

fn size(text: &str) -> Result<String> {
    service::bytes(text).filter(|bytes| *bytes >= 1 << 20).map(service::quantity).context("enter a size such as 10Gi")
}

fn memory(text: &str) -> Result<u64> {
    service::bytes(text).filter(|bytes| *bytes == 0 || *bytes >= 1 << 20).context("enter a size such as 8Gi, or 0")
}

fn host(text: &str) -> Result<(String, IpAddr)> {
    let (name, address) = text.split_once('=').unwrap_or_default();
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    match address.parse() {
        Ok(address) if is_name => Ok((name.into(), address)),
        _ => bail!("enter a name and an IP address, such as host.docker.internal=192.0.2.7"),
    }
}

fn wallet(text: &str) -> Result<(String, String)> {
    let (name, hotkey) = text.split_once('/').unwrap_or_default();
    ensure!(settings::is_wallet_name(name) && settings::is_wallet_name(hotkey), "enter two names, such as owner/hot");
    Ok((name.into(), hotkey.into()))
}
