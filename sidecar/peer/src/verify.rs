//! Checks whether a hotkey is a validator with enough stake.
//!
//! Every check uses the newest metagraph. The metagraph in memory is used if it is younger than the TTL. Otherwise the
//! source reads the chain, or confirms that there is no newer block. While the chain is unreachable, the last metagraph
//! stays valid for [`OUTAGE_MAX`], because a chain outage must not stop traffic between peers. Results are not cached,
//! so callers that disconnect or ask about unknown hotkeys use no memory.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sidecar_util::http::{EntryReason, VerifyBody};
use sidecar_util::{Hotkey, Metagraph, Tao};
use tokio::time::Instant;

use crate::sync::Mutex;

/// Maximum age at which the last metagraph is still used while the chain cannot be read. This is almost one tempo of an
/// ordinary subnet, during which stakes and permits change little.
const OUTAGE_MAX: Duration = Duration::from_hours(1);

/// A metagraph with its age.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The last metagraph.
    pub metagraph: Arc<Metagraph>,
    /// When the metagraph was read from the chain.
    pub read_at: Instant,
    /// Whether the chain has a problem, so that a newer metagraph may not be available.
    pub is_outage: bool,
}

/// Chain data is not available.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct FactsError {
    /// One word from a fixed set, such as `EndpointDown`.
    pub reason: &'static str,
    /// The failure and the fix, as text for users.
    pub detail: String,
}

/// Source of stake data.
#[async_trait]
pub trait StakeFacts: Send + Sync {
    /// Returns the last metagraph that was read, regardless of its age.
    fn held(&self) -> Option<Facts>;

    /// Returns the metagraph of the newest block. Concurrent callers share one read of the chain.
    async fn fresh(&self) -> Result<Arc<Metagraph>, FactsError>;
}

/// Requirements for a verified validator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifyRules {
    /// Minimum total stake.
    pub minimum_stake: Tao,
    /// Maximum age at which the metagraph in memory is used without checking the chain for a newer block.
    pub ttl: Duration,
}

/// Verifies hotkeys.
pub struct Verifier {
    facts: Arc<dyn StakeFacts>,
    rules: Mutex<VerifyRules>,
}

impl Verifier {
    /// Creates a verifier.
    pub fn new(facts: Arc<dyn StakeFacts>, rules: VerifyRules) -> Self {
        Self { facts, rules: Mutex::new(rules) }
    }

    /// Replaces the rules.
    pub fn set_rules(&self, rules: VerifyRules) {
        *self.rules.lock() = rules;
    }

    /// Checks whether a hotkey is a validator of the subnet with enough stake.
    ///
    /// # Errors
    /// The chain is unavailable, and the metagraph in memory is too old or missing.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on other callers.
    pub async fn verify(&self, hotkey: &Hotkey) -> Result<VerifyBody, FactsError> {
        if let Some(body) = self.verify_in_memory(hotkey) {
            return Ok(body);
        }
        match self.facts.fresh().await {
            Ok(metagraph) => Ok(verify_in_metagraph(hotkey, &metagraph, self.rules.lock().minimum_stake)),
            // Check memory again, because the source may have read the newest block despite the error.
            Err(error) => self.verify_in_memory(hotkey).ok_or(error),
        }
    }

    /// Verifies a hotkey against the metagraph in memory, for clients that must not trigger a chain query. Returns
    /// `None` if the metagraph is missing, or older than both one hour and the TTL.
    pub fn verify_held(&self, hotkey: &Hotkey) -> Option<VerifyBody> {
        self.verify_younger_than(hotkey, |ttl, _| ttl.max(OUTAGE_MAX))
    }

    fn verify_in_memory(&self, hotkey: &Hotkey) -> Option<VerifyBody> {
        self.verify_younger_than(hotkey, |ttl, is_outage| if is_outage { ttl.max(OUTAGE_MAX) } else { ttl })
    }

    fn verify_younger_than(&self, hotkey: &Hotkey, age_max: fn(Duration, bool) -> Duration) -> Option<VerifyBody> {
        let (facts, rules) = (self.facts.held()?, *self.rules.lock());
        (facts.read_at.elapsed() <= age_max(rules.ttl, facts.is_outage))
            .then(|| VerifyBody { cached: true, ..verify_in_metagraph(hotkey, &facts.metagraph, rules.minimum_stake) })
    }
}

/// Verifies a hotkey against one metagraph.
pub fn verify_in_metagraph(hotkey: &Hotkey, metagraph: &Metagraph, minimum_stake: Tao) -> VerifyBody {
    let neuron = metagraph.by_hotkey(hotkey);
    let reason = match neuron {
        None => EntryReason::NotRegistered,
        Some(neuron) if neuron.total_stake < minimum_stake => EntryReason::BelowMinimumStake,
        Some(neuron) if !neuron.validator_permit => EntryReason::NoValidatorPermit,
        Some(_) => EntryReason::Verified,
    };
    VerifyBody {
        hotkey: *hotkey,
        verified: reason == EntryReason::Verified,
        reason,
        uid: neuron.map(|neuron| neuron.uid),
        stake: neuron.map_or(Tao::ZERO, |neuron| neuron.total_stake),
        minimum_stake,
        block: metagraph.block,
        cached: false,
    }
}

#[cfg(test)]
mod tests;
