//! The wallet of a program that was not written for Mycelium.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The prefixes that always get the hook: those of Python's official images, of Linux distributions, and of conda and `PyTorch`.
pub const PYTHON_PREFIXES: [&str; 3] = ["/usr/local", "/usr", "/opt/conda"];

/// The wallet that your program finds in its container, and the variables that point the Bittensor SDK and Fiber to the
/// wallet, the chain and the subnet.
///
/// Example: `{name: validator, hotkey: default}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WalletSpec {
    /// What the wallet contains:
    ///
    /// - `Sidecar`: public keys only. A hook in Python sends messages and calls to the sidecar, which signs them.
    /// - `Mounted`: the hotkey. Your program signs, in any language, and can read the key.
    ///
    /// Default: `Sidecar`.
    #[serde(default)]
    pub mode: WalletMode,
    /// Name of the wallet, as in `--wallet.name`: letters, digits, dots, dashes and underscores. Default: `default`.
    #[serde(default = "WalletSpec::default_name")]
    #[schemars(length(max = 64), regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9._-]*$"))]
    pub name: String,
    /// Name of the hotkey's file in the wallet, as in `--wallet.hotkey`: letters, digits, dots, dashes and underscores.
    /// Default: `default`.
    #[serde(default = "WalletSpec::default_name")]
    #[schemars(length(max = 64), regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9._-]*$"))]
    pub hotkey: String,
    /// Directory with the wallets of your program, as in `--wallet.path`. Starts with `/` or `~/`. Default:
    /// `~/.bittensor/wallets`.
    #[serde(default = "WalletSpec::default_path")]
    #[schemars(length(min = 1, max = 512))]
    pub path: String,
    /// Prefixes of Python installations that get the hook, in addition to `/usr/local`, `/usr` and `/opt/conda`.
    /// `python -c 'import sys; print(sys.base_prefix)'` prints the prefix.
    ///
    /// Example: `[/opt/conda/envs/subnet]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 512)))]
    pub python_prefixes: Vec<String>,
    /// Use wallets and networks exactly as your program names them. Otherwise, in the mode `Sidecar`, the first wallet that does
    /// not exist falls back to this hotkey, and `finney` leads to the Network's chain, unless that is the test network.
    /// Default: false.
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
    /// Python libraries that the hook has found in your program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub libraries: Vec<WalletLibrary>,
    /// The wallet that your program reads and that does not exist, as `WALLET/HOTKEY`. It falls back to the node's hotkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
    /// The last message or call of this pod that was not signed. Updated at most once a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<WalletRefusal>,
}

/// A Python library whose signatures the hook sends to the sidecar.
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
    /// Reason, as one word.
    pub reason: String,
    /// What was refused, and the fix.
    pub message: String,
    /// Number of refusals from the start of the sidecar up to this one.
    pub count: i64,
    /// Time of the refusal.
    pub time: Time,
    /// Time at which the operator reported the refusal in an Event.
    pub reported_at: Time,
}
