//! Provides a Bittensor wallet for unmodified subnet code, and reports the wallet's status.
//!
//! [`files`] writes the wallet and the hook (`sidecar/hook`). The hook sends messages and calls to `http/wallet.rs`,
//! and `signer/policy/wallet.rs` decides whether they are allowed. The `exec` command provides the same files to a
//! process outside Kubernetes.
//!
//! Subnet code often catches errors and carries on, for example with other validators' weights. Each refusal is
//! therefore also logged, counted and shown in the status.

pub(crate) mod axon;
pub(crate) mod files;
mod metrics;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sidecar_util::wallet::{WalletLibrary, WalletMode, WalletRefusal, WalletReportRequest, WalletStatus};
use sidecar_util::{ValueError, check_version, write_durably};
use tokio::time::Instant;
use tracing::warn;

use axon::ProgramAxon;
pub(crate) use metrics::WalletMetrics;

/// Maximum number of libraries in the hook's reports. Reports are limited because they come from untrusted code and
/// appear in the status.
const LIBRARIES_MAX: usize = 32;
/// Maximum length of a library name or a version in the hook's report.
const NAME_CHARS_MAX: usize = 64;
/// Maximum length of a wallet name in the hook's report.
const WALLET_CHARS_MAX: usize = 256;
/// Maximum length of a refusal's message.
const DETAIL_CHARS_MAX: usize = 1024;

/// Minimum interval between logged refusals. A busy axon can cause thousands of refusals per second.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Version of the cache file.
const CACHE_VERSION: u32 = 1;

/// Checked values of `--wallet-mode` and the flags that depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalletConfig {
    /// Whether the wallet contains the private hotkey or only public keys.
    pub mode: WalletMode,
    /// Directory of the wallet, if the sidecar writes it.
    pub directory: Option<PathBuf>,
    /// The name of the hotkey file in the wallet directory.
    pub hotkey_name: String,
    /// Directory of the hook, if the sidecar writes it.
    pub hook_directory: Option<PathBuf>,
    /// Whether to stop the hook from substituting for missing wallets and from redirecting the `finney` network.
    pub strict: bool,
}

/// What was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    Message,
    Extrinsic,
    /// A message or call that the hook could not forward to the sidecar.
    Hook,
}

/// The combined hook reports from all processes of the subnet's code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Found {
    python: Option<String>,
    /// Versions by the name of the library.
    libraries: BTreeMap<String, String>,
    /// The name of a wallet that the subnet's code requested but that does not exist, for which the hook substitutes
    /// the sidecar's hotkey.
    #[serde(skip_serializing_if = "Option::is_none")]
    fallback: Option<String>,
}

#[derive(Debug, Default)]
struct Refusals {
    count: u64,
    last: Option<WalletRefusal>,
    logged_at: Option<Instant>,
}

/// State of the program's wallet.
pub(crate) struct Wallet {
    pub(crate) mode: WalletMode,
    strict: bool,
    relay: Option<SocketAddr>,
    found: Mutex<Found>,
    /// The file that caches `found`. The hook only reports when a process starts, and the sidecar can restart on its
    /// own. `None` if a newer release wrote the file.
    cache: Option<PathBuf>,
    refusals: Mutex<Refusals>,
    pub(crate) axon: ProgramAxon,
    metrics: WalletMetrics,
}

impl Wallet {
    pub(crate) fn new(
        config: &WalletConfig,
        relay: Option<SocketAddr>,
        cache: PathBuf,
        axon: ProgramAxon,
        metrics: WalletMetrics,
    ) -> Self {
        let WalletConfig { mode, strict, .. } = *config;
        // Without a readable cache, the status only lacks the libraries until the next report.
        let cached = std::fs::read(&cache).ok().filter(|_| mode == WalletMode::Sidecar);
        let version = check_version(&cache, cached.as_deref().unwrap_or_default(), "version", CACHE_VERSION);
        let cache =
            version.inspect_err(|error| warn!(%error, "cannot use the cached report of the hook")).ok().map(|()| cache);
        let cached = cached.filter(|_| cache.is_some());
        let found: Found = cached.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        if mode == WalletMode::Sidecar {
            metrics.hook_loaded(found.python.is_some());
        }
        let refusals = Mutex::default();
        Self { mode, strict, relay, found: Mutex::new(found), cache, refusals, axon, metrics }
    }

    pub(crate) fn status(&self) -> WalletStatus {
        let Found { python, libraries, fallback } = self.found.lock().clone();
        let refusals = self.refusals.lock();
        WalletStatus {
            mode: self.mode,
            python,
            libraries: libraries.into_iter().map(|(name, version)| WalletLibrary { name, version }).collect(),
            refusals: refusals.count,
            last_refusal: refusals.last.clone(),
            axon: self.axon.fixed_address().map(|address| address.to_string()),
            strict: self.strict,
            fallback: if self.strict { None } else { fallback },
            relay: self.relay.map(|address| format!("ws://{address}")),
        }
    }

    /// Merges in the hook's report from one process of the subnet's code.
    ///
    /// # Errors
    /// The report has too many libraries, or a text that is too long.
    pub(crate) fn report(&self, report: WalletReportRequest) -> Result<(), ValueError> {
        let WalletReportRequest { python, libraries, refusal, missing_wallet } = report;
        if libraries.len() > LIBRARIES_MAX {
            let expected = format!("libraries exceed the maximum of {LIBRARIES_MAX}");
            return Err(ValueError::new("libraries", libraries.len(), expected));
        }
        let mut texts = libraries.iter().flat_map(|library| [&library.name, &library.version]).chain([&python]);
        if let Some(long) = texts.find(|text| text.chars().count() > NAME_CHARS_MAX) {
            let expected = format!("is not a name or version of at most {NAME_CHARS_MAX} characters");
            return Err(ValueError::new("report", long, expected));
        }
        if let Some(long) = refusal.as_ref().filter(|text| text.chars().count() > DETAIL_CHARS_MAX) {
            return Err(ValueError::new("refusal", long, format!("has more than {DETAIL_CHARS_MAX} characters")));
        }
        if let Some(long) = missing_wallet.as_ref().filter(|name| name.chars().count() > WALLET_CHARS_MAX) {
            return Err(ValueError::new(
                "missing_wallet",
                long,
                format!("has more than {WALLET_CHARS_MAX} characters"),
            ));
        }

        let mut found = self.found.lock();
        let before = found.clone();
        found.python = Some(printable(&python));
        for WalletLibrary { name, version } in &libraries {
            let name = printable(name);
            if found.libraries.len() < LIBRARIES_MAX || found.libraries.contains_key(&name) {
                found.libraries.insert(name, printable(version));
            }
        }
        // Keep the first wallet name that was reported. A later report may only extend it from `WALLET` to
        // `WALLET/HOTKEY`, which happens if the subnet's code read the coldkey first.
        if let Some(name) = missing_wallet
            && !self.strict
            && found
                .fallback
                .as_ref()
                .is_none_or(|first| name.rsplit_once('/').is_some_and(|(wallet, _)| wallet == first))
        {
            found.fallback = Some(printable(&name));
        }
        if let Some(cache) = self.cache.as_ref().filter(|_| *found != before) {
            let mut content = serde_json::json!(*found);
            content["version"] = CACHE_VERSION.into();
            if let Err(error) = write_durably(cache, &[content.to_string().as_bytes()]) {
                warn!(%error, path = %cache.display(), "cannot keep the report of the hook");
            }
        }
        drop(found);

        self.metrics.hook_loaded(true);
        if let Some(detail) = refusal {
            self.refuse(Refused::Hook, "HookRefused", &detail);
        }
        Ok(())
    }

    /// Records a refusal. `reason` is one word from a closed set.
    pub(crate) fn refuse(&self, kind: Refused, reason: &'static str, detail: &str) {
        let time_s = u64::try_from(Timestamp::now().as_second()).unwrap_or_default();
        let detail = printable(detail);
        self.metrics.refusal(kind, reason, time_s);

        let mut refusals = self.refusals.lock();
        refusals.count += 1;
        if refusals.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            refusals.logged_at = Some(Instant::now());
            warn!(?kind, reason, detail, total = refusals.count, "refused a request of the program");
        }
        refusals.last = Some(WalletRefusal { reason: reason.to_owned(), detail, time_s });
    }
}

/// Replaces control characters in text from the subnet's code and truncates it, so that it is safe for a terminal and
/// fits in an Event.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(DETAIL_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
