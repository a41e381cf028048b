//! The wallet for subnet code that was not written for Mycelium.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Python installation prefixes in which the hook is always installed: those of the official Python images, Linux
/// distributions, and conda and `PyTorch` images.
pub const PYTHON_PREFIXES: [&str; 3] = ["/usr/local", "/usr", "/opt/conda"];

/// The wallet that your program finds in its container, and the variables that point the Bittensor SDK and Fiber to the
/// wallet, the chain and the subnet.
///
/// Example: `{name: validator, hotkey: default}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WalletSpec {
    /// How the wallet signs:
    ///
    /// - `Sidecar`: the wallet contains only public keys. A Python hook forwards messages and calls to the sidecar for
    ///   signing.
    /// - `Mounted`: the wallet contains the hotkey. This works with any language, but your code can read the private
    ///   key.
    ///
    /// Default: `Sidecar`.
    #[serde(default)]
    pub mode: WalletMode,
    /// Wallet name, as in `--wallet.name`. May contain letters, digits, dots, dashes and underscores.
    /// Default: `default`.
    #[serde(default = "WalletSpec::default_name")]
    #[schemars(length(max = 64), regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9._-]*$"))]
    pub name: String,
    /// Hotkey name, as in `--wallet.hotkey`. May contain letters, digits, dots, dashes and underscores.
    /// Default: `default`.
    #[serde(default = "WalletSpec::default_name")]
    #[schemars(length(max = 64), regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9._-]*$"))]
    pub hotkey: String,
    /// Wallet directory in your container, as in `--wallet.path`. Must start with `/` or `~/`.
    /// Default: `~/.bittensor/wallets`.
    #[serde(default = "WalletSpec::default_path")]
    #[schemars(length(min = 1, max = 512))]
    pub path: String,
    /// Python installation prefixes to add the hook to, in addition to `/usr/local`, `/usr` and `/opt/conda`. To find
    /// the prefix, run `python -c 'import sys; print(sys.base_prefix)'`.
    ///
    /// Example: `[/opt/conda/envs/subnet]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 512)))]
    pub python_prefixes: Vec<String>,
    /// Use wallet and network names exactly as your code specifies them. If false, `Sidecar` mode substitutes this
    /// hotkey for the first missing wallet that your code opens, and redirects `finney` to the Network's chain unless
    /// that chain is testnet. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
}

impl WalletSpec {
    fn default_name() -> String {
        "default".into()
    }

    fn default_path() -> String {
        "~/.bittensor/wallets".into()
    }
}

/// What the wallet of a program contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum WalletMode {
    /// Public keys only. The sidecar signs.
    #[default]
    Sidecar,
    /// The hotkey. The program signs.
    Mounted,
}

/// Wallet of a node's program.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WalletStatus {
    /// Mode of the running pod: `Sidecar` or `Mounted`.
    pub mode: WalletMode,
    /// Python libraries that the hook detected in your container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub libraries: Vec<WalletLibrary>,
    /// The missing wallet that your code opened, as `WALLET/HOTKEY`. This resource's hotkey is used in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
    /// This pod's most recent refused signing request. Updated at most once a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<WalletRefusal>,
}

/// A Python library whose signing requests the hook forwards to the sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WalletLibrary {
    /// Name of the package.
    pub name: String,
    /// Version of the package.
    pub version: String,
}

/// A message or call that was not signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WalletRefusal {
    /// Machine-readable reason for the refusal.
    pub reason: String,
    /// What was refused and how to fix it.
    pub message: String,
    /// Number of refusals since the sidecar started, up to this one.
    pub count: i64,
    /// Time of the refusal.
    pub time: Time,
    /// Time at which the operator reported the refusal in an Event.
    pub reported_at: Time,
}
