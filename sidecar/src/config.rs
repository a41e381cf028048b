//! Validates the flags of `run`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::ValueEnum as _;
use serde::de::DeserializeOwned;
use sidecar_metagraph::extrinsics::Authority;
use sidecar_peer::handshake::Scheme;
use sidecar_peer::handshake::receiver::ReceiverRules;
use sidecar_signer::keys::{DelegateKey, HotkeyLocation};
use sidecar_signer::{LeaseLocation, RemoteConfig};
use sidecar_util::access::StoreAccess;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::wallet::WalletMode;
use sidecar_util::{CryptoType, Hotkey, NetUid, ValueError};

use crate::args::{self, DelegateGrant, FiberScheme, HotkeyScheme, KeyArgs, NetworkArgs, RequestScheme, RunArgs};
use crate::axon::serving::ProgramAddress;
use crate::axon::{AxonConfig, check_upstream};
use crate::log_archive::ArchiveConfig;
use crate::network_file::{NetworkSource, check};
use crate::wallet::WalletConfig;
use crate::wallet::files::check_name;

/// Maximum value of `--request-age-max-s`. Slow uploads need minutes, but the sidecar must remember every request nonce
/// for this long.
const REQUEST_AGE_MAX_S: u64 = 600;

/// The value of `verification_ttl_s` if there is no network file. It matches the default of a Network.
const VERIFICATION_TTL_S: u64 = 60;

/// Checked values of [`RunArgs`], which documents the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "`RunArgs` documents the fields")]
pub struct Config {
    pub kind: NodeKind,
    pub network: NetworkSource,
    pub hotkey: HotkeyLocation,
    pub delegate_key: Option<DelegateKey>,
    pub data_dir: PathBuf,
    pub snapshot_dir: PathBuf,
    pub store_tls_dir: Option<PathBuf>,
    pub listen: SocketAddr,
    pub peer_listen: SocketAddr,
    pub replica: u8,
    pub standby: bool,
    pub chain_listen: Option<SocketAddr>,
    /// `--socket` first, then `--container-sockets`.
    pub sockets: Vec<PathBuf>,
    pub axon: Option<AxonConfig>,
    /// The address that the miner listens on. Always `None` for a validator.
    pub axon_program: Option<ProgramAddress>,
    pub receiver: ReceiverRules,
    pub probe_interval: Option<Duration>,
    /// Where the signing lease is stored. `None` selects this machine's default lock file for the hotkey.
    pub(crate) lease: Option<LeaseLocation>,
    pub is_strict: bool,
    /// False in a pod without `--protect-funds`, whose code must keep working when only its sidecar is upgraded.
    pub protects_funds: bool,
    pub signer_policy: Option<PathBuf>,
    pub settings: Option<PathBuf>,
    pub wallet: Option<WalletConfig>,
    pub(crate) log_archive: Option<ArchiveConfig>,
}

impl TryFrom<&RunArgs> for Config {
    type Error = ValueError;

    fn try_from(args: &RunArgs) -> Result<Self, ValueError> {
        let listen = socket_address("--listen", &args.listen)?;
        let peer_listen = socket_address("--peer-listen", &args.peer_listen)?;
        if listen == peer_listen && listen.port() != 0 {
            let expected = "is also the address of the HTTP API: use another port than --listen";
            return Err(ValueError::new("--peer-listen", peer_listen, expected));
        }
        let axon = axon(args)?;
        let taken = [listen, peer_listen]
            .into_iter()
            .find(|address| axon.as_ref().is_some_and(|axon| axon.listen == *address) && address.port() != 0);
        if let Some(address) = taken {
            let expected = "is already used by --listen or --peer-listen: use another port for the axon gate";
            return Err(ValueError::new("--axon-listen", address, expected));
        }
        if args.standby && (args.kind == args::Kind::Miner || args.network.netuid.is_some()) {
            let expected = "needs a group: set --kind validator and --config, or remove the flag";
            return Err(ValueError::new("--standby", true, expected));
        }
        // A standby is given the same flags as the active replica, but does not run the subnet's code.
        let is_active = !args.standby;
        Ok(Self {
            kind: args.kind.into(),
            network: network_source(&args.network)?,
            hotkey: hotkey_location(&args.keys)?,
            delegate_key: delegate_key(&args.keys),
            data_dir: args.data_dir.clone(),
            snapshot_dir: args.snapshot_dir.clone().unwrap_or_else(|| args.data_dir.join("snapshots")),
            store_tls_dir: args.store_tls_dir.clone(),
            listen,
            peer_listen,
            replica: args.replica,
            standby: args.standby,
            chain_listen: args.chain_listen.as_ref().map(|text| socket_address("--chain-listen", text)).transpose()?,
            sockets: sockets(args)?,
            axon: axon.filter(|_| is_active),
            axon_program: axon_program(args)?,
            log_archive: log_archive(args)?,
            receiver: receiver_rules(args)?,
            probe_interval: (is_active && args.probe_interval_s > 0)
                .then(|| Duration::from_secs(args.probe_interval_s)),
            lease: lease_location(args)?,
            is_strict: args.strict_lease,
            protects_funds: args.protect_funds || args.lease.is_none(),
            signer_policy: args.signer_policy.clone(),
            settings: args.settings.clone(),
            wallet: wallet(args)?.filter(|_| is_active),
        })
    }
}

pub(crate) fn network_source(args: &NetworkArgs) -> Result<NetworkSource, ValueError> {
    let Some(netuid) = args.netuid else { return Ok(NetworkSource::File(args.config.clone())) };
    let network = NetworkConfig {
        network: "default".to_owned(),
        endpoints: args.endpoints.clone(),
        archive_endpoints: Vec::new(),
        netuid: NetUid(netuid),
        genesis_hash: None,
        subnet_registered_at: args.subnet_registered_at,
        allow_private_addresses: args.allow_private_addresses,
        minimum_stake: args.minimum_stake.unwrap_or_default(),
        verification_ttl_s: VERIFICATION_TTL_S,
        tiers: Vec::new(),
        group: None,
        store: StoreAccess::default(),
        remote_store: None,
        snapshots: None,
    };
    check(&network).map_err(|error| error.of_field("--endpoint"))?;
    Ok(NetworkSource::Flags(Box::new(network)))
}

fn wallet(args: &RunArgs) -> Result<Option<WalletConfig>, ValueError> {
    let mode = match args.wallet_mode {
        None => return Ok(None),
        Some(args::WalletMode::Sidecar) => WalletMode::Sidecar,
        Some(args::WalletMode::Mounted) => WalletMode::Mounted,
    };
    if mode == WalletMode::Mounted && args.keys.hotkey.is_some() {
        let expected =
            "gives the hotkey to the subnet's code: use --hotkey-file, without a remote signer or a delegate";
        return Err(ValueError::new("--wallet-mode", "mounted", expected));
    }
    Ok(Some(WalletConfig {
        mode,
        directory: args.wallet_dir.clone(),
        hotkey_name: check_name("--wallet-hotkey", &args.wallet_hotkey)?,
        hook_directory: args.hook_dir.clone(),
        strict: args.wallet_strict,
    }))
}

fn sockets(args: &RunArgs) -> Result<Vec<PathBuf>, ValueError> {
    let mut sockets = vec![args.socket.clone()];
    for socket in &args.container_sockets {
        if sockets.iter().any(|other| other.file_name() == socket.file_name()) {
            let expected = "has the file name of another socket: give each socket a name of its own";
            return Err(ValueError::new("--container-sockets", socket.display(), expected));
        }
        sockets.push(socket.clone());
    }
    Ok(sockets)
}

pub(crate) fn delegate_key(args: &KeyArgs) -> Option<DelegateKey> {
    args.delegate_key_file.clone().map(|file| DelegateKey {
        file,
        authority: match args.delegate_grant {
            DelegateGrant::Weights => Authority::WeightDelegate,
            DelegateGrant::Proxy => Authority::Proxy,
        },
    })
}

pub(crate) fn hotkey_location(args: &KeyArgs) -> Result<HotkeyLocation, ValueError> {
    let Some(hotkey) = &args.hotkey else {
        return Ok(HotkeyLocation::File {
            file: args.hotkey_file.clone(),
            password_file: args.hotkey_password_file.clone(),
        });
    };
    let hotkey: Hotkey = hotkey.parse().map_err(|error: ValueError| error.of_field("--hotkey"))?;
    match (&args.remote_signer, &args.remote_signer_id, &args.identity_file) {
        (Some(address), Some(id), Some(identity_file)) => Ok(HotkeyLocation::Remote(RemoteConfig {
            hotkey,
            crypto: match args.hotkey_scheme {
                HotkeyScheme::Sr25519 => CryptoType::Sr25519,
                HotkeyScheme::Ed25519 => CryptoType::Ed25519,
            },
            address: address.clone(),
            id: id.parse().map_err(|error: ValueError| error.of_field("--remote-signer-id"))?,
            identity_file: identity_file.clone(),
        })),
        _ if args.delegate_key_file.is_some() => Ok(HotkeyLocation::Absent(hotkey)),
        _ => {
            let expected = "has no effect alone: set --remote-signer or --delegate-key-file too";
            Err(ValueError::new("--hotkey", hotkey, expected))
        }
    }
}

fn log_archive(args: &RunArgs) -> Result<Option<ArchiveConfig>, ValueError> {
    let mib = args.log_archive_mib;
    if (1..4).contains(&mib) {
        return Err(ValueError::new("--log-archive-mib", mib, "is too small: use at least 4, or 0 for no archive"));
    }
    let Some(source) = &args.log_archive_source else { return Ok(None) };
    let [pod, pod_uid, container] = source.split('/').collect::<Vec<_>>()[..] else {
        return Err(ValueError::new("--log-archive-source", source, "does not have the form POD/UID/CONTAINER"));
    };
    Ok((mib > 0).then(|| ArchiveConfig {
        directory: args.data_dir.join(sidecar_data::log::DIRECTORY),
        limit_bytes: u64::from(mib) << 20,
        pod: pod.into(),
        pod_uid: pod_uid.into(),
        container: container.into(),
        note: args.log_archive_note.clone(),
    }))
}

fn axon(args: &RunArgs) -> Result<Option<AxonConfig>, ValueError> {
    if let Some(upstream) = &args.axon_upstream {
        check_upstream(upstream)?;
    }
    match (&args.axon_listen, &args.axon_upstream) {
        (None, None) => Ok(None),
        (None, Some(upstream)) => {
            let expected = "has no effect without the axon gate: set --axon-listen too";
            Err(ValueError::new("--axon-upstream", upstream, expected))
        }
        (Some(listen), upstream) => {
            let schemes = match (&args.axon_schemes[..], args.wallet_mode) {
                ([], None) => &[RequestScheme::Btauth, RequestScheme::Plain, RequestScheme::Encrypted],
                ([], Some(_)) => RequestScheme::value_variants(),
                (named, _) => named,
            };
            let schemes = schemes.iter().map(|scheme| match scheme {
                RequestScheme::Btauth => Scheme::Btauth,
                RequestScheme::Plain => Scheme::Plain,
                RequestScheme::Encrypted => Scheme::Encrypted,
                RequestScheme::Dendrite => Scheme::Dendrite,
                RequestScheme::Epistula => Scheme::Epistula,
            });
            Ok(Some(AxonConfig {
                listen: socket_address("--axon-listen", listen)?,
                upstream: upstream.clone(),
                schemes: schemes.collect(),
                body_bytes_max: usize::from(args.axon_body_max_mib) << 20,
            }))
        }
    }
}

fn axon_program(args: &RunArgs) -> Result<Option<ProgramAddress>, ValueError> {
    match (args.kind, &args.axon_program, &args.axon_upstream) {
        (args::Kind::Miner, Some(address), _) => address.parse().map(Some),
        (args::Kind::Miner, None, Some(upstream)) => {
            let url = check_upstream(upstream)?;
            format!("{}:{}", url.host_str().unwrap_or_default(), url.port().unwrap_or(80)).parse().map(Some)
        }
        (args::Kind::Validator, Some(address), _) => {
            Err(ValueError::new("--axon-program", address, "is for miners: remove the flag, or set --kind miner"))
        }
        (_, None, _) => Ok(None),
    }
}

fn receiver_rules(args: &RunArgs) -> Result<ReceiverRules, ValueError> {
    let age_max_s = args.request_age_max_s;
    if !(1..=REQUEST_AGE_MAX_S).contains(&age_max_s) {
        let expected = format!("is not a number of seconds from 1 to {REQUEST_AGE_MAX_S}");
        return Err(ValueError::new("--request-age-max-s", age_max_s, expected));
    }
    Ok(ReceiverRules {
        age_max: Duration::from_secs(age_max_s),
        accept_unbound: args.accept_unbound_requests,
        fiber_scheme: match args.fiber_scheme {
            FiberScheme::Plain => Scheme::Plain,
            FiberScheme::Encrypted => Scheme::Encrypted,
        },
    })
}

fn socket_address(field: &str, text: &str) -> Result<SocketAddr, ValueError> {
    text.parse().map_err(|_| ValueError::new(field, text, "is not an address with a port, such as 0.0.0.0:9100"))
}

fn lease_location(args: &RunArgs) -> Result<Option<LeaseLocation>, ValueError> {
    let Some(lease) = &args.lease else { return Ok(args.lease_file.clone().map(LeaseLocation::File)) };
    let plain = |name: &str| {
        let alphanumeric = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
        alphanumeric(name.chars().next()) && alphanumeric(name.chars().next_back()) && name.chars().all(inner)
    };
    match lease.split_once('/') {
        Some((namespace, name)) if plain(namespace) && plain(name) => Ok(Some(LeaseLocation::Kubernetes {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            machine: args.machine.clone(),
        })),
        _ => Err(ValueError::new(
            "--lease",
            lease,
            "is not a Lease in the form NAMESPACE/NAME, such as default/validator-a-signer",
        )),
    }
}

/// Parses the settings of this validator or miner. A missing file contains no settings.
///
/// # Errors
/// The file cannot be read, or its content is invalid. The error names the file and the field.
pub(crate) fn parse_settings<T: Default + DeserializeOwned>(
    path: &Path,
    read: std::io::Result<Vec<u8>>,
) -> anyhow::Result<T> {
    match read {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(T::default()),
        read => read
            .map_err(anyhow::Error::from)
            .and_then(|bytes| Ok(serde_json::from_slice(&sidecar_util::to_utf8(&bytes))?))
            .with_context(|| format!("--settings: `{}` cannot be used", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};

    fn args(flags: &[&str]) -> RunArgs {
        let cli = Cli::of(["mycelium-sidecar", "--kind=validator"].iter().chain(flags)).unwrap();
        let Command::Run(args) = cli.command else { panic!("{cli:?}") };
        args
    }

    #[test]
    fn default_flags_are_valid() {
        let config = Config::try_from(&args(&[])).unwrap();
        assert_eq!((config.listen.port(), config.peer_listen.port()), (9100, 9101));
    }

    #[test]
    fn address_errors_name_the_flag() {
        let check = |flags: &[&str], start: &str| {
            let error = Config::try_from(&args(flags)).unwrap_err().to_string();
            assert!(error.starts_with(start), "{error}");
        };
        check(&["--listen=nowhere"], "--listen: `nowhere` is not an address");
        check(&["--peer-listen=1.2.3.4"], "--peer-listen: `1.2.3.4` is not an address");
        check(&["--axon-listen=x"], "--axon-listen: `x` is not an address");
        check(&["--axon-listen=0.0.0.0:9101"], "--axon-listen: `0.0.0.0:9101` is already used");
        check(
            &["--axon-upstream=http://127.0.0.1:8000"],
            "--axon-upstream: `http://127.0.0.1:8000` has no effect without",
        );
        check(&["--request-age-max-s=0"], "--request-age-max-s: `0` is not a number of seconds from 1 to 600");
        check(&["--axon-listen=0.0.0.0:1", "--axon-upstream=x"], "--axon-upstream: `x` is not a URL such as");
        check(
            &["--socket=/a/x.sock", "--container-sockets=/b/y.sock,/b/x.sock"],
            "--container-sockets: `/b/x.sock` has the file name of another socket",
        );
        check(&["--peer-listen=0.0.0.0:9100"], "--peer-listen: `0.0.0.0:9100` is also the address of the HTTP API");
        for lease in ["a", "a/", "/b", "a/b/c", "A/b", "a/-b"] {
            check(&["--lease", lease], &format!("--lease: `{lease}` is not a Lease in the form NAMESPACE/NAME"));
        }
    }

    #[test]
    fn lease_is_a_kubernetes_lease_or_a_file() {
        let place = |flags: &[&str]| Config::try_from(&args(flags)).unwrap().lease;
        let kubernetes = LeaseLocation::Kubernetes { namespace: "a".into(), name: "b-c".into(), machine: None };
        assert_eq!(place(&["--lease=a/b-c"]), Some(kubernetes));
        assert_eq!(place(&["--data-dir=/x"]), None);
        assert_eq!(place(&["--data-dir=/x", "--lease-file=/y"]), Some(LeaseLocation::File("/y".into())));
        assert!(Cli::of(["mycelium-sidecar", "--kind=miner", "--lease=a/b", "--lease-file=/y"]).is_err());
    }

    #[test]
    fn hotkey_is_in_a_file_in_a_remote_signer_or_absent() {
        const HOTKEY: &str = "--hotkey=5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";
        let remote = |id: &str| {
            let id = format!("--remote-signer-id={id}");
            Config::try_from(&args(&[HOTKEY, "--remote-signer=a:1", &id, "--identity-file=/i"]))
        };
        let place = |flags: &[&str]| Config::try_from(&args(flags)).map(|config| config.hotkey);
        assert!(matches!(place(&["--hotkey-file=/x"]), Ok(HotkeyLocation::File { .. })));
        assert!(matches!(place(&[HOTKEY, "--delegate-key-file=/x"]), Ok(HotkeyLocation::Absent(_))));
        assert!(matches!(remote(&"0a".repeat(32)).unwrap().hotkey, HotkeyLocation::Remote(_)));
        let error = remote("0a").unwrap_err().to_string();
        assert!(error.starts_with("--remote-signer-id: `0a` is not"), "{error}");
        let error = place(&[HOTKEY]).unwrap_err().to_string();
        assert!(error.contains("set --remote-signer or --delegate-key-file too"), "{error}");
    }
}
