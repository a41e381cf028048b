//! Reads the subnet, wallet and axon settings from a service's flags and environment variables.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::flags;
use super::service::{Mount, Service, Source};
use super::source::Place;

/// The flags and environment variables that subnets use for one setting, in order of preference.
pub(super) struct Setting {
    flags: &'static [&'static str],
    variables: &'static [&'static str],
}

pub(super) const NETUID: Setting = Setting {
    flags: &["netuid"],
    variables: &["NETUID", "BT_NETUID", "BITTENSOR_NETUID", "SUBNET_NETUID", "SUBNET_UID", "SUBNET_ID"],
};
pub(super) const WALLET: Setting = Setting {
    flags: &["wallet.name", "wallet", "coldkey"],
    variables: &[
        "BT_WALLET_NAME",
        "WALLET_NAME",
        "BT_WALLET",
        "BITTENSOR_WALLET_NAME",
        "BT_WALLET_COLD",
        "COLDKEY_NAME",
    ],
};
pub(super) const HOTKEY: Setting = Setting {
    flags: &["wallet.hotkey", "hotkey.name", "hotkey"],
    variables: &[
        "BT_WALLET_HOTKEY",
        "HOTKEY_NAME",
        "WALLET_HOTKEY",
        "WALLET_HOTKEY_NAME",
        "BITTENSOR_WALLET_HOTKEY_NAME",
        "BT_WALLET_HOT",
    ],
};
pub(super) const WALLET_PATH: Setting = Setting { flags: &["wallet.path"], variables: &["BT_WALLET_PATH"] };
pub(super) const AXON_PORT: Setting = Setting { flags: &["axon.port"], variables: &["BT_AXON_PORT", "AXON_PORT"] };

impl Setting {
    pub(super) fn find(&self, service: &Service) -> Option<(String, Place)> {
        let flags = flags::of(service);
        let flag = self.flags.iter().find_map(|name| flags.iter().rfind(|flag| flag.name == *name));
        let of_flag = flag.and_then(|flag| flag.expanded(service));
        of_flag.or_else(|| self.variables.iter().find_map(|name| service.variable(name)))
    }

    /// Finds and parses the setting. The error does not show the value, which may be a secret.
    pub(super) fn parse<T>(
        &self,
        service: &Service,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>> {
        let invalid =
            |place: &Place| place.error(format!("the value for `--{}` is invalid: enter {expected}", self.flags[0]));
        self.find(service).map(|(value, place)| parse(&value).ok_or_else(|| invalid(&place))).transpose()
    }

    /// Reads the setting as a wallet or hotkey name.
    pub(super) fn name(&self, service: &Service) -> Result<Option<String>> {
        self.parse(service, "a name of letters, digits, `.`, `_` and `-`", |name| {
            is_wallet_name(name).then(|| name.into())
        })
    }
}

/// Returns whether `name` is a valid wallet or hotkey name. The length limit rules out a seed, which has 64 characters.
pub(super) fn is_wallet_name(name: &str) -> bool {
    (1..64).contains(&name.len())
        && !name.starts_with(['.', '-'])
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// A mount of the wallets directory, or of part of it.
pub(super) struct WalletMount {
    /// The wallets directory in the container.
    pub(super) path: PathBuf,
    /// The wallets directory on the host.
    pub(super) on_host: Option<PathBuf>,
    /// The mount's path within the wallets directory: empty, `WALLET` or `WALLET/hotkeys/HOTKEY`.
    pub(super) below: Vec<String>,
}

impl WalletMount {
    pub(super) fn of(mount: &Mount, service: &Service) -> Option<Self> {
        let target = Path::new(&mount.target);
        let source = if let Source::Bind(source) = &mount.source { Some(source.as_path()) } else { None };
        let sides = || [Some(target), source].into_iter().flatten();
        if is_bittensor_directory(mount) {
            let on_host = source.map(|source| source.join("wallets"));
            return Some(Self { path: target.join("wallets"), on_host, below: Vec::new() });
        }
        let named = WALLET_PATH.find(service).map(|(path, _)| PathBuf::from(path));
        let is_wallets = |path: &&Path| path.ends_with("wallets") || Some(*path) == named.as_deref();
        let below = sides().find_map(|side| side.strip_prefix(side.ancestors().find(is_wallets)?).ok())?;
        let below: Vec<String> = below.iter().map(|part| part.to_string_lossy().into()).collect();
        let above = |path: &Path| path.ancestors().nth(below.len()).map(PathBuf::from);
        Some(Self { path: above(target).unwrap_or_default(), on_host: source.and_then(above), below })
    }
}

/// Returns whether the mount is the whole of `~/.bittensor`, where validators and miners also store data.
pub(super) fn is_bittensor_directory(mount: &Mount) -> bool {
    mount.target.ends_with("/.bittensor") || matches!(&mount.source, Source::Bind(path) if path.ends_with(".bittensor"))
}

pub(super) fn wallet_mount(service: &Service) -> Option<WalletMount> {
    service
        .mounts
        .iter()
        .filter_map(|mount| WalletMount::of(mount, service))
        .rev()
        .max_by_key(|mount| mount.below.len())
}
