//! Protects the funds in the hotkey's own account from a limit order that is presented as a hash.
//!
//! The chain executes an order whose hash the account has signed, and such a hash looks like those that some subnets
//! sign. Hashes are therefore refused while the account has something to lose.
//!
//! Anybody can send funds to the account, and that must not stop a validator. So once a hash has been signed while the
//! account was empty, hashes are always signed, and funds only cause a warning. Refusing would protect nothing, because
//! that first hash could already have been an order. A sidecar records this on its volume, and in its Lease for a
//! successor on another volume. A remote signer records it for each client.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sidecar_metagraph::extrinsics::HotkeyFunds;
use sidecar_util::{RAO_PER_TAO, Tao, ValueError};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::policy::can_be_order_hash;
use super::{NotHeld, Refusal, Signer};

/// Maximum value of an account that counts as empty. The account needs little: setting its own weights is free, and a
/// proxy needs a deposit of a tenth of this amount.
pub const BALANCE_MAX: Tao = Tao::from_rao(RAO_PER_TAO);

/// How long a signature waits for the balance if its client gives up after five seconds, as the hook and the client of
/// a remote signer do. One request can wait in both the sidecar and the remote signer.
pub(super) const SHORT_WAIT: Duration = Duration::from_secs(2);

/// How long any other signature waits for the balance. The Python package gives up after 20 seconds.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(15);

/// How long (one block) a balance counts as current. Hashes are refused without another read for this long, so that they
/// cannot flood the endpoint.
const CURRENT_FOR: Duration = Duration::from_secs(12);

/// Delay after a failed read of the balance.
const RETRY: Duration = Duration::from_secs(1);

/// Why a hotkey's account has something to lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Funded {
    /// The hotkey is its own coldkey, so it controls the neuron's stake.
    OwnColdkey,
    /// The free balance and the stake of the account together exceed [`BALANCE_MAX`].
    Balance,
}

impl Funded {
    /// Returns why the account has something to lose, or `None` if it counts as empty.
    pub fn of(funds: HotkeyFunds) -> Option<Self> {
        if funds.is_own_coldkey {
            return Some(Self::OwnColdkey);
        }
        (funds.free.rao.saturating_add(funds.staked.rao) > BALANCE_MAX.rao).then_some(Self::Balance)
    }

    /// Describes the account. The text omits the balance, so that it does not change whenever a fee is paid.
    pub fn state(self) -> String {
        match self {
            Self::OwnColdkey => "the hotkey is its own coldkey".to_owned(),
            Self::Balance => format!("the hotkey's account has more than {BALANCE_MAX} TAO, including its own stake"),
        }
    }

    fn fix(self) -> &'static str {
        match self {
            Self::OwnColdkey => "give the hotkey another coldkey",
            Self::Balance => "move the funds to the coldkey",
        }
    }

    /// Names both ways to have hashes signed.
    pub fn remedies(self) -> String {
        format!("{}, or {ALLOW}", self.fix())
    }
}

/// The advice for allowing hashes regardless of the funds.
pub(super) const ALLOW: &str = "set signer.policy.allowHashes (`allow_hashes` in a policy file)";

/// Why a hash is not signed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HashRefusal {
    #[error("a hash is not signed while the hotkey's current balance cannot be read: check the chain endpoint")]
    BalanceUnknown,
    #[error(transparent)]
    Funded(ValueError),
}

/// The funds in the hotkey's account, which [`Self::serve`] reads on request. A read outlives the request that asked
/// for it, so that a client with a short timeout succeeds when it tries again.
#[derive(Default)]
pub(super) struct Funds {
    last: watch::Sender<Option<(HotkeyFunds, Instant)>>,
    wanted: Notify,
}

impl Funds {
    /// Calls `read` whenever the funds are wanted. This never returns.
    pub(super) async fn serve<F: Future<Output = Result<HotkeyFunds, String>>>(&self, read: impl Fn() -> F) {
        loop {
            self.wanted.notified().await;
            match read().await {
                Ok(funds) => drop(self.last.send_replace(Some((funds, Instant::now())))),
                Err(error) => {
                    debug!(error, "cannot read the funds of the hotkey");
                    sleep(RETRY).await;
                    self.last.send_modify(|_| {});
                }
            }
        }
    }

    fn last(&self) -> Option<HotkeyFunds> {
        self.last.borrow().map(|(funds, _)| funds)
    }

    /// Reads the funds. Returns the last known ones if that fails, or takes longer than `wait`.
    pub(super) async fn read(&self, wait: Duration) -> Option<HotkeyFunds> {
        let mut results = self.last.subscribe();
        let reading = async {
            loop {
                self.wanted.notify_one();
                if results.changed().await.is_err() || self.last().is_some() {
                    return;
                }
            }
        };
        let _ = timeout(wait, reading).await;
        self.last()
    }

    /// Checks that the account has nothing to lose. Only a current balance proves that, because the first signature
    /// allows all later ones.
    pub(super) async fn check_empty(&self, wait: Duration) -> Result<(), HashRefusal> {
        let current = || self.last.borrow().filter(|(_, time)| time.elapsed() < CURRENT_FOR).map(|(funds, _)| funds);
        let mut funded = current().and_then(Funded::of);
        if funded.is_none() {
            let deadline = Instant::now() + wait;
            funded = self.read(wait).await.and_then(Funded::of);
            // The read has failed or is slow, and the account may have been funded since the last one.
            while funded.is_none() && current().is_none() {
                if Instant::now() >= deadline {
                    return Err(HashRefusal::BalanceUnknown);
                }
                funded = self.read(deadline - Instant::now()).await.and_then(Funded::of);
            }
        }
        let Some(funded) = funded else { return Ok(()) };
        let expected =
            format!("bytes could be the hash of a limit order, and {}: {}", funded.state(), funded.remedies());
        Err(HashRefusal::Funded(ValueError::new("message", 32, expected)))
    }
}

/// Remembers, with an empty file, that a hash was signed while the account was empty.
pub(super) struct SignedHashes {
    path: PathBuf,
    is_set: AtomicBool,
}

impl SignedHashes {
    pub(super) fn open(path: PathBuf) -> Self {
        Self { is_set: AtomicBool::new(path.exists()), path }
    }

    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self) {
        if self.is_set.swap(true, Ordering::Relaxed) {
            return;
        }
        let directory = self.path.parent().map_or(Ok(()), std::fs::create_dir_all);
        if let Err(error) = directory.and_then(|()| std::fs::File::create(&self.path)) {
            warn!(path = %self.path.display(), %error, "cannot record that hashes have been signed");
        }
    }
}

impl Signer {
    /// Checks that a signature of exactly these bytes cannot spend the hotkey's funds. Waits for the balance for at
    /// most `wait`.
    pub(super) async fn check_funds(&self, signed: &[u8], wait: Duration) -> Result<(), Refusal> {
        if !can_be_order_hash(signed, &self.hotkey()) || self.is_mounted() {
            return Ok(());
        }
        if self.has_signed_hashes() {
            self.note_signed_hashes();
            return Ok(());
        }
        if !self.protects_funds || self.policy().allow_hashes {
            if self.funds.last().is_some_and(|funds| Funded::of(funds).is_none()) {
                self.note_signed_hashes();
            }
            return Ok(());
        }
        match self.funds.check_empty(wait).await {
            Ok(()) => {
                self.note_signed_hashes();
                Ok(())
            }
            // The lease may have been read in the meantime, or may still show that a predecessor has signed hashes.
            Err(_) if self.has_signed_hashes() => Ok(()),
            Err(HashRefusal::Funded(_)) if self.lease.held() == Err(NotHeld::Starting) => {
                Err(Refusal::NotHeld(NotHeld::Starting))
            }
            Err(HashRefusal::Funded(error)) => Err(Refusal::Policy(error)),
            Err(unknown) => Err(Refusal::ChainNotChecked(unknown.to_string())),
        }
    }

    fn has_signed_hashes(&self) -> bool {
        self.signed_hashes.is_set() || self.lease.has_signed_hashes()
    }

    fn note_signed_hashes(&self) {
        self.signed_hashes.set();
        self.lease.note_signed_hashes();
    }

    /// Reads the funds in the hotkey's account. Returns the last known ones if the chain does not respond.
    pub async fn read_funds(&self) -> Option<HotkeyFunds> {
        self.funds.read(LONG_WAIT).await
    }

    /// Returns a warning with its fix if the account has funds that the subnet's code could take.
    pub fn funds_warning(&self) -> Option<String> {
        let funded = Funded::of(self.funds.last()?)?;
        let (state, fix, policy) = (funded.state(), funded.fix(), self.policy());
        if self.is_mounted() {
            return Some(format!("{state}, and the subnet's code holds the hotkey: {fix}"));
        }
        let risk = "the subnet's code could take its funds with the signed hash of a limit order";
        if self.has_signed_hashes() {
            return Some(format!("{state}, and {risk}, because it has already had hashes signed: {fix}"));
        }
        if !self.keys.hotkey.has_key() || !policy.signs_hashes(self.wallet.is_some()) {
            return None;
        }
        if policy.allow_hashes {
            return Some(format!("{state}, and {risk}, because the signer policy allows hashes: {fix}"));
        }
        if !self.protects_funds {
            return Some(format!(
                "{state}, and {risk}. The next pod will refuse to sign hashes: {}",
                funded.remedies()
            ));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_old_empty_balance_allows_no_hash_while_the_chain_does_not_answer() {
        let funds = Funds::default();
        funds.last.send_replace(Some((HotkeyFunds::default(), Instant::now())));
        assert!(funds.check_empty(SHORT_WAIT).await.is_ok());
        sleep(CURRENT_FOR).await;
        assert!(matches!(funds.check_empty(SHORT_WAIT).await, Err(HashRefusal::BalanceUnknown)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hash_outlasts_the_reads_that_a_rate_limit_rejects() {
        let funds = Funds::default();
        funds.last.send_replace(Some((HotkeyFunds::default(), Instant::now())));
        sleep(CURRENT_FOR).await;
        let limited_until = Instant::now() + 5 * RETRY;
        let read =
            || async { if Instant::now() < limited_until { Err("429".into()) } else { Ok(HotkeyFunds::default()) } };
        tokio::select! {
            result = funds.check_empty(LONG_WAIT) => assert!(result.is_ok()),
            () = funds.serve(read) => unreachable!(),
        }
    }
}
