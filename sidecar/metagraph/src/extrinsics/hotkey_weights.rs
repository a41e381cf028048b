//! Resolves weights that are addressed by hotkey. A UID can be reassigned to another hotkey at any time, so the UIDs
//! are looked up again for each signature.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use sidecar_util::{Hotkey, NetUid, ValueError};
use tracing::info;

use super::failure::SubmitError;
use super::plan::Planned;
use super::request::Weights;
use crate::reads::block::{Block, Name};

impl Weights {
    /// Like [`Self::from_scores`], but identifies the neurons by hotkey instead of by UID.
    ///
    /// # Errors
    /// A field is invalid. The error names the field, its value and the rule.
    pub fn from_hotkey_scores(
        netuid: NetUid,
        mecid: Option<u8>,
        hotkeys: &[Hotkey],
        scores: &[f64],
        version_key: u64,
    ) -> Result<Self, ValueError> {
        if scores.len() != hotkeys.len() {
            let expected = format!("weights for {} hotkeys: give one weight for each hotkey", hotkeys.len());
            return Err(ValueError::new("weights", scores.len(), expected));
        }
        let mut seen = BTreeSet::new();
        if let Some((i, twice)) = hotkeys.iter().enumerate().find(|(_, hotkey)| !seen.insert(**hotkey)) {
            return Err(ValueError::new(
                &format!("hotkeys[{i}]"),
                twice,
                "is in the list twice: give each hotkey once",
            ));
        }
        let positions: Vec<u16> = (0..=u16::MAX).take(hotkeys.len()).collect();
        let scaled = Self::from_scores(netuid, mecid, &positions, scores, version_key)?;
        let hotkeys = scaled.uids.iter().map(|position| hotkeys[usize::from(*position)]).collect();
        Ok(Self { uids: Vec::new(), hotkeys, ..scaled })
    }

    /// Resolves the hotkeys to their UIDs at a block. Hotkeys without a UID are skipped, so that one deregistered
    /// neuron does not prevent weights for all the others.
    pub(super) async fn with_uids(&self, block: &Block) -> Planned<Self> {
        const WHAT: &str = "the uids of the hotkeys";
        if self.hotkeys.is_empty() {
            return Ok(Ok(self.clone()));
        }
        let keys: Vec<[Json; 2]> = self.hotkeys.iter().map(|hotkey| [json!(self.netuid), json!(hotkey)]).collect();
        let entries: Vec<(Name<'_>, &[Json])> =
            keys.iter().map(|keys| (("SubtensorModule", "Uids"), &keys[..])).collect();
        let (mut uids, mut values, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for ((uid, hotkey), value) in
            block.values(WHAT, &entries).await?.into_iter().zip(&self.hotkeys).zip(&self.values)
        {
            if let Some(uid) = uid {
                uids.push(uid.decode::<u16>(WHAT)?);
                values.push(*value);
            } else {
                missing.push(hotkey);
            }
        }
        if let Some(first) = missing.first() {
            if values.iter().all(|value| *value == 0) {
                let expected =
                    "has no uid, and neither has any other hotkey with a weight: use hotkeys of the metagraph";
                let source = ValueError::new("hotkeys", first, expected);
                return Ok(Err(SubmitError::Argument { call: "set_weights", source }));
            }
            info!(count = missing.len(), %first, "hotkeys without a uid get no weight");
        }
        Ok(Ok(Self { uids, values, hotkeys: Vec::new(), ..*self }))
    }
}
