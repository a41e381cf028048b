//! The flags of `import`.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};

use super::{git, service, settings, text};
use crate::output::Format;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Role {
    Validator,
    Miner,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Lack {
    NoDocker,
    NoDockerNetwork,
    NoGpu,
    NoLocalhost,
    NoPm2,
}

/// Turn a Compose file or what pm2 runs into resources.
///
/// Prints the resources, and needs no cluster. Standard error has the warnings, the opened ports and the next
/// steps. Values of `.env` go into a Secret, so do not commit the output.
#[derive(Clone, clap::Args)]
#[command(after_help = "Examples:
  # Move a validator with its scores
  kubectl mycelium import compose.yaml --netuid 7 --with-data > validator.yaml

  # Move what pm2 runs, and follow the branch of its clone
  pm2 jlist | kubectl mycelium import - --with-data > validator.yaml

  # Move a pm2 app that has an image
  kubectl mycelium import ecosystem.config.js --image registry.example/subnet:1.4.2

  # Run a pm2 command line from a git repository, and follow its default branch
  kubectl mycelium import 'pm2 start neurons/validator.py -- --netuid 7' --git URL")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Args {
    /// A Compose file, the output of `pm2 jlist`, a pm2 file, a script with `pm2 start`, such a command in quotes, or `-` for standard input.
    #[arg(value_name = "FILE", required = true)]
    pub(crate) input: Option<PathBuf>,
    /// Id of the subnet, if the file does not name it.
    #[arg(long)]
    pub(crate) netuid: Option<u16>,
    /// What the program is, if the file does not show it.
    #[arg(long)]
    pub(crate) role: Option<Role>,
    /// The service or app that is the program. Repeat the flag for others that need the wallet too. Default for several miners
    /// with different hotkeys: each becomes a Miner.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Vec<String>,
    /// Leave out a service.
    #[arg(long, value_name = "NAME")]
    pub(crate) skip: Vec<String>,
    /// Turn on a profile of Compose, or the section `env_NAME` of pm2.
    #[arg(long, value_name = "NAME")]
    pub(super) profile: Vec<String>,
    /// The Compose project that the printed steps stop and copy, as `docker compose ls` shows it. Default: as in Compose.
    #[arg(long, value_name = "NAME")]
    pub(super) project_name: Option<String>,
    /// File with the variables. Default: `.env` beside FILE, if it exists.
    #[arg(long, value_name = "FILE")]
    pub(super) env_file: Vec<PathBuf>,
    /// Set a variable for `${NAME}` and for pm2 apps. Without a value, it gets that of your shell.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    pub(super) env: Vec<String>,
    /// Image of the program, or of another service.
    #[arg(long, value_name = "[SERVICE=]IMAGE")]
    pub(crate) image: Vec<String>,
    /// Install each new image of this service's tag, as Watchtower would.
    #[arg(long, value_name = "NAME")]
    pub(super) follow: Vec<String>,
    /// Repository of a pm2 app. Default without --image: that of the clone in which FILE is.
    #[arg(long, value_name = "URL")]
    pub(super) git: Option<String>,
    /// Branch or tag to follow. Default: the branch of the clone, or with --git the default branch.
    #[arg(long = "ref", value_name = "NAME", conflicts_with = "revision")]
    pub(super) git_ref: Option<String>,
    /// Full hash of a commit to run, without updates.
    #[arg(long, value_name = "HASH", value_parser = git::revision)]
    pub(crate) revision: Option<String>,
    /// Name of the Validator or Miner. Default: `snNETUID`, with the names of wallet and hotkey unless they are `default`.
    #[arg(long, value_parser = name::<47>)]
    pub(super) name: Option<String>,
    /// Use this existing Network. Default: the output has the Network `netuid-NETUID`, which uses the gateway.
    #[arg(long, value_name = "NAME", value_parser = name::<54>)]
    pub(crate) network: Option<String>,
    /// Secret with the hotkey. Default: `hotkey-WALLET-HOTKEY`.
    #[arg(long, value_name = "NAME", value_parser = name::<253>)]
    pub(super) hotkey_secret: Option<String>,
    /// Size of each volume claim. Default: 10Gi, and 30Gi for a repository that is followed.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(super) volume_size: Option<String>,
    /// Let the pod wait for `kubectl mycelium start`, and print the commands that copy all data of the old program.
    #[arg(long)]
    pub(super) with_data: bool,
    /// Let only the program wait, until `kubectl mycelium restore state` has filled the directory of spec.state.
    #[arg(long, conflicts_with = "with_data")]
    pub(super) wait_for_state: bool,
    /// Give the program its machine's Docker, and keep `privileged` and the like. It can then read all keys on that machine.
    #[arg(long)]
    pub(super) allow_host_access: bool,
    /// Give the program the hotkey's secret: set `wallet.mode: Mounted`, and keep the variables and files that have it. NAME confirms
    /// that the key in this variable or file is the hotkey, if its name does not show that.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    pub(super) mount_hotkey: Option<Vec<String>>,
    /// Keep a variable or file that import mistakes for the key of a wallet.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) not_a_key: Vec<String>,
    /// Names of wallet and hotkey, if import does not find them.
    #[arg(long, value_name = "WALLET/HOTKEY", value_parser = wallet)]
    pub(super) wallet: Option<(String, String)>,
    /// Load the hook through `PYTHONPATH`, for an image whose Python comes from uv. DIRS is the image's own value of that variable.
    #[arg(long, value_name = "DIRS", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub(super) python_path: Option<String>,
    /// Let the hotkey call the contract with this address, without funds.
    #[arg(long, value_name = "ADDRESS")]
    pub(super) contract: Vec<sidecar_util::Coldkey>,
    /// Open a port of the program on its machine, in the form of Compose: `8091`, `80:8080` or `127.0.0.1:4001:4001/udp`.
    #[arg(long, value_name = "PORT")]
    pub(super) port: Vec<String>,
    /// Do not open this port of the machine.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',')]
    pub(super) close_port: Vec<u16>,
    /// Keep a variable of `pm2 jlist` that import leaves out.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) keep_env: Vec<String>,
    /// Copy and keep a directory that the program writes in its Compose container, outside its volumes. `docker diff` lists them.
    #[arg(long, value_name = "PATH", value_parser = container_directory)]
    pub(super) keep_path: Vec<String>,
    /// Run this command in place of the program's own, such as the one that its start script would run.
    #[arg(long, value_name = "LINE")]
    pub(super) command: Option<String>,
    /// Shell commands that install the repository. Default: its lock file, or its requirements.
    #[arg(long, value_name = "LINE")]
    pub(super) install: Option<String>,
    /// A Debian package that the repository needs.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) package: Vec<String>,
    /// Run this service to its end before the program starts.
    #[arg(long, value_name = "NAME")]
    pub(super) once: Vec<String>,
    /// Run this service beside the program, although it has `restart: "no"`.
    #[arg(long, value_name = "NAME")]
    pub(super) keep_running: Vec<String>,
    /// Host name of the Kubernetes node on which the pod stays. Default for a program that uses Docker: that of this machine.
    #[arg(long, value_name = "NAME")]
    pub(super) machine: Option<String>,
    /// A directory of the machine that the program gives to its Docker containers.
    #[arg(long, value_name = "PATH", requires = "allow_host_access")]
    pub(super) host_path: Vec<PathBuf>,
    /// Group that can sign and write the volumes. An entry script that changes its user, as with gosu, needs the group of that user.
    #[arg(long, value_name = "GID")]
    pub(super) group: Option<u16>,
    /// Number of NVIDIA GPUs that the program gets.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) gpus: Option<u8>,
    /// Memory limit of the program, in place of the file's. 0 removes the limit.
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    pub(super) memory_limit: Option<u64>,
    /// Give a host name an address in the pod, such as that of your machine for `host.docker.internal`.
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = host)]
    pub(super) add_host: Vec<(String, IpAddr)>,
    /// Runtime class of the pod, such as `nvidia`.
    #[arg(long, value_name = "NAME")]
    pub(super) runtime_class: Option<String>,
    /// Import the program, although its pod lacks something that it uses.
    #[arg(long, value_name = "LACK", value_delimiter = ',')]
    pub(super) accept: Vec<Lack>,
    /// Also list what is left out or changed without harm.
    #[arg(short, long)]
    pub(super) verbose: bool,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
    pub(super) output: Format,
}

fn name<const LENGTH: usize>(text: &str) -> Result<String> {
    let is_valid = !text.is_empty() && text::slug(text, LENGTH) == text;
    ensure!(is_valid, "use at most {LENGTH} lowercase letters, digits and single dashes");
    Ok(text.into())
}

fn container_directory(text: &str) -> Result<String> {
    let path = text.trim_end_matches('/');
    let is_plain = path.split('/').skip(1).all(|part| !matches!(part, "" | "." | "..")) && !path.contains([':', '$']);
    ensure!(
        path.starts_with('/') && is_plain,
        "enter the whole path of a directory in the container, such as /app/data"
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
