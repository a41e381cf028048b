//! The differences between the supported mainnet spec versions: names that exist in only one of them.
//!
//! The runtime contains the items of all spec versions, but clients see only those of the chain's current version.

use super::NEWEST_SPEC_VERSION;

/// Items by pallet, runtime API or type.
type Names = [(&'static str, &'static [&'static str])];

/// Items that spec 461 does not have.
const ADDED: &Names = &[
    (
        "SubtensorModule",
        &[
            "set_mech_weight_delegate",
            "set_mechanism_weights_for",
            "commit_mechanism_weights_for",
            "reveal_mechanism_weights_for",
            "commit_timelocked_mechanism_weights_for",
            "NotMechWeightDelegate",
            "CommitPayloadTooLarge",
            "TooManyWeightsForNullMechanism",
            "MechWeightDelegate",
            "MechWeightDelegateTargets",
            "SavedYumaMaxAllowedValidators",
            "LastYumaStepBlock",
            "SubnetEmissionWeights",
        ],
    ),
    (
        "Commitments",
        &[
            "set_commitment_to",
            "CommitmentBurned",
            "MechanismDoesNotExist",
            "AccountNotAuthorized",
            "BurnPriceLimitExceeded",
            "FreeCommitmentDisabled",
            "ChannelMigrationPending",
            "ChannelCommitmentOf",
            "ChannelRevealedCommitments",
            "ChannelUsedSpaceOf",
            "CommitBurnConfig",
            "CommitBurnSequence",
        ],
    ),
    (
        "AdminUtils",
        &[
            "sudo_set_epoch_consensus",
            "sudo_set_commit_burn_enabled",
            "sudo_set_commit_burn_min",
            "sudo_set_commit_burn_max",
            "sudo_set_commit_burn_half_life",
            "sudo_set_commit_burn_increase_mult",
        ],
    ),
    ("SubnetRegistrationRuntimeApi", &["get_mech_weight_delegate", "get_commit_burn", "get_channel_commitment"]),
    ("ProxyType", &["Validate", "Weights", "Lock"]),
];

/// Items that only spec 461 has.
const REMOVED: &Names = &[("SubtensorModule", &["Alpha", "TotalHotkeyShares"])];

/// Whether a spec has an item.
pub(super) fn has(spec_version: u32, owner: &str, name: &str) -> bool {
    let absent = if spec_version < NEWEST_SPEC_VERSION { ADDED } else { REMOVED };
    !absent.iter().any(|(known, names)| *known == owner && names.contains(&name))
}
