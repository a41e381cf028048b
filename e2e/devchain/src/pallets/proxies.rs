//! Proxy permissions, with mainnet's names and indices.

use codec::{Decode, DecodeWithMemTracking, Encode, MaxEncodedLen};
use frame_support::traits::InstanceFilter;
use scale_info::TypeInfo;

use crate::pallets::commitments::Call as Commitments;
use crate::pallets::subtensor::Call as Subtensor;
use crate::runtime::RuntimeCall;

/// Proxy types. Each type allows certain calls.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Default,
    Encode,
    Decode,
    DecodeWithMemTracking,
    MaxEncodedLen,
    TypeInfo,
)]
pub enum ProxyType {
    /// All calls.
    #[default]
    Any,
    /// Calls of subnet owners.
    Owner,
    /// All calls except sudo.
    NonCritical,
    /// All calls that transfer neither TAO nor stake to other accounts.
    NonTransfer,
    /// No calls. The variant keeps its index.
    Senate,
    /// All calls that move neither TAO nor stake.
    NonFungible,
    /// No calls. The variant keeps its index.
    Triumvirate,
    /// No calls. The variant keeps its index.
    Governance,
    /// Calls that add or remove stake.
    Staking,
    /// Calls that register neurons.
    Registration,
    /// Calls that transfer TAO or stake.
    Transfer,
    /// Transfers below 0.5 TAO.
    SmallTransfer,
    /// No calls. The variant keeps its index.
    RootWeights,
    /// Calls that change child hotkeys.
    ChildKeys,
    /// No calls. The variant keeps its index.
    SudoUncheckedSetCode,
    /// Calls that swap hotkeys.
    SwapHotkey,
    /// No calls. The variant keeps its index.
    SubnetLeaseBeneficiary,
    /// No calls. The variant keeps its index.
    RootClaim,
    /// No calls. The variant keeps its index.
    BasketTrading,
    /// Calls that a validator signs with its hotkey.
    Validate,
    /// Calls that set, commit or reveal weights.
    Weights,
    /// No calls. The variant keeps its index.
    Lock,
}

/// Upper bound of transfers with [`ProxyType::SmallTransfer`], in rao.
const SMALL_TRANSFER: u64 = 500_000_000;

fn moves_tao(call: &RuntimeCall) -> bool {
    matches!(call, RuntimeCall::Balances(_))
}

fn is_stake(call: &RuntimeCall) -> bool {
    matches!(
        call,
        RuntimeCall::SubtensorModule(
            Subtensor::add_stake { .. }
                | Subtensor::add_stake_limit { .. }
                | Subtensor::remove_stake { .. }
                | Subtensor::remove_stake_limit { .. }
                | Subtensor::remove_stake_full_limit { .. }
                | Subtensor::unstake_all { .. }
                | Subtensor::unstake_all_alpha { .. }
                | Subtensor::swap_stake { .. }
                | Subtensor::swap_stake_limit { .. }
                | Subtensor::move_stake { .. }
                | Subtensor::move_stake_limit { .. }
        )
    )
}

fn is_registration(call: &RuntimeCall) -> bool {
    matches!(
        call,
        RuntimeCall::SubtensorModule(
            Subtensor::burned_register { .. }
                | Subtensor::register { .. }
                | Subtensor::register_limit { .. }
                | Subtensor::root_register { .. }
        )
    )
}

/// Whether a call transfers stake to another account, or replaces a key.
fn gives_away(call: &RuntimeCall) -> bool {
    matches!(
        call,
        RuntimeCall::SubtensorModule(
            Subtensor::transfer_stake { .. }
                | Subtensor::transfer_stake_and_hotkey { .. }
                | Subtensor::burn_alpha { .. }
                | Subtensor::recycle_alpha { .. }
                | Subtensor::add_stake_burn { .. }
                | Subtensor::announce_coldkey_swap { .. }
                | Subtensor::swap_coldkey_announced { .. }
        )
    )
}

fn is_hotkey_swap(call: &RuntimeCall) -> bool {
    matches!(call, RuntimeCall::SubtensorModule(Subtensor::swap_hotkey { .. } | Subtensor::swap_hotkey_v2 { .. }))
}

fn is_children(call: &RuntimeCall) -> bool {
    matches!(call, RuntimeCall::SubtensorModule(Subtensor::set_children { .. } | Subtensor::set_childkey_take { .. }))
}

fn is_weights(call: &RuntimeCall) -> bool {
    matches!(
        call,
        RuntimeCall::SubtensorModule(
            Subtensor::set_weights { .. }
                | Subtensor::set_mechanism_weights { .. }
                | Subtensor::batch_set_weights { .. }
                | Subtensor::commit_weights { .. }
                | Subtensor::commit_mechanism_weights { .. }
                | Subtensor::batch_commit_weights { .. }
                | Subtensor::commit_crv3_mechanism_weights { .. }
                | Subtensor::commit_timelocked_weights { .. }
                | Subtensor::commit_timelocked_mechanism_weights { .. }
                | Subtensor::reveal_weights { .. }
                | Subtensor::reveal_mechanism_weights { .. }
                | Subtensor::batch_reveal_weights { .. }
        )
    )
}

fn is_serving(call: &RuntimeCall) -> bool {
    matches!(
        call,
        RuntimeCall::SubtensorModule(
            Subtensor::serve_axon { .. }
                | Subtensor::serve_axon_tls { .. }
                | Subtensor::serve_prometheus { .. }
                | Subtensor::associate_evm_key { .. }
        ) | RuntimeCall::Commitments(Commitments::set_commitment { .. })
    )
}

fn is_owners(call: &RuntimeCall) -> bool {
    matches!(
        call,
        RuntimeCall::AdminUtils(_)
            | RuntimeCall::SubtensorModule(
                Subtensor::start_call { .. }
                    | Subtensor::set_tempo { .. }
                    | Subtensor::set_activity_cutoff_factor { .. }
                    | Subtensor::trigger_epoch { .. }
                    | Subtensor::set_subnet_identity { .. }
                    | Subtensor::update_symbol { .. }
            )
    )
}

fn is_small_transfer(call: &RuntimeCall) -> bool {
    use pallet_balances::Call::{transfer_allow_death, transfer_keep_alive};
    match call {
        RuntimeCall::Balances(transfer_keep_alive { value, .. } | transfer_allow_death { value, .. }) => {
            *value < SMALL_TRANSFER
        }
        _ => false,
    }
}

impl InstanceFilter<RuntimeCall> for ProxyType {
    fn filter(&self, call: &RuntimeCall) -> bool {
        match self {
            Self::Any => true,
            Self::NonCritical => !matches!(call, RuntimeCall::Sudo(_)),
            Self::NonTransfer => !moves_tao(call) && !gives_away(call),
            Self::NonFungible => {
                !moves_tao(call)
                    && !gives_away(call)
                    && !is_stake(call)
                    && !is_registration(call)
                    && !is_hotkey_swap(call)
            }
            Self::Owner => is_owners(call),
            Self::Staking => is_stake(call),
            Self::Registration => is_registration(call),
            Self::Transfer => {
                moves_tao(call) || matches!(call, RuntimeCall::SubtensorModule(Subtensor::transfer_stake { .. }))
            }
            Self::ChildKeys => is_children(call),
            Self::SwapHotkey => is_hotkey_swap(call),
            Self::SmallTransfer => is_small_transfer(call),
            Self::Validate => is_weights(call) || is_serving(call),
            Self::Weights => is_weights(call),
            // This chain does not have the calls of these types.
            Self::Senate
            | Self::Triumvirate
            | Self::Governance
            | Self::RootWeights
            | Self::SudoUncheckedSetCode
            | Self::SubnetLeaseBeneficiary
            | Self::RootClaim
            | Self::BasketTrading
            | Self::Lock => false,
        }
    }

    fn is_superset(&self, other: &Self) -> bool {
        self == other
            || matches!((self, other), (Self::Any, _))
            || matches!((self, other), (Self::NonTransfer, Self::NonFungible | Self::Staking | Self::Registration))
            || matches!((self, other), (Self::Transfer, Self::SmallTransfer) | (Self::Validate, Self::Weights))
    }
}
