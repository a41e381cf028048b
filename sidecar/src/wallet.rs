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

/// Limits of a report. The status shows it, and the program is not trusted.
const LIBRARIES_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 64;
const WALLET_CHARS_MAX: usize = 256;
const DETAIL_CHARS_MAX: usize = 1024;

/// Minimum time between two refusals in the log. A busy axon can cause thousands in a second.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Version of the cache file.
const CACHE_VERSION: u32 = 1;

/// Checked values of `--wallet-mode` and the flags that depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalletConfig {
    /// What the wallet contains.
    pub mode: WalletMode,
    /// Directory of the wallet, if the sidecar writes it.
    pub directory: Option<PathBuf>,
    /// Name of the hotkey in that directory.
    pub hotkey_name: String,
    /// Directory of the hook, if the sidecar writes it.
    pub hook_directory: Option<PathBuf>,
    /// Whether the hook leaves missing wallets and `finney` as they are.
    pub strict: bool,
}

/// What was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    Message,
    Extrinsic,
    /// The hook could not pass a message or call on.
    Hook,
}

/// The reports of all processes of the program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Found {
    python: Option<String>,
    /// Versions by the name of the library.
    libraries: BTreeMap<String, String>,
    /// The missing wallet that gets the hotkey.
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
    /// Cache of `found`. The hook reports when a process starts, and the sidecar can restart without the program.
    /// `None` if a newer release wrote the file.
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

    /// Adds the report of one process.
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
        // The first name stays. A program that has read only the coldkey of that wallet can add the hotkey's name.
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

/// Text of the program that is safe for a terminal, and short enough for an Event.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(DETAIL_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
