//! The runtime APIs of `SubtensorModule`, with mainnet's names and argument order.

use std::collections::BTreeMap;

use sp_runtime::AccountId32;
use substrate_fixed::types::U64F64;

use super::info::{
    DelegateInfo, Delegated, DynamicInfo, HyperparamEntry, Metagraph, NeuronInfo, NeuronInfoLite, SelectiveMetagraph,
    StakeAvailability, StakeInfo, SubnetHyperparams, SubnetHyperparamsV2, SubnetInfo, SubnetInfov2, SubnetState,
};
use super::types::{AlphaBalance, LockState, MechId, NetUid, TaoBalance};
use crate::pallets::commitments::CommitBurnParameters;

/// Result of a simulated swap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, codec::Encode, codec::Decode, scale_info::TypeInfo)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct SimSwapResult {
    /// Paid or received TAO.
    pub tao_amount: TaoBalance,
    /// Paid or received alpha.
    pub alpha_amount: AlphaBalance,
    pub tao_fee: TaoBalance,
    pub alpha_fee: AlphaBalance,
    /// TAO that is lost through slippage.
    pub tao_slippage: TaoBalance,
    /// Alpha that is lost through slippage.
    pub alpha_slippage: AlphaBalance,
}

/// Price of a subnet's alpha.
#[derive(Debug, Clone, Copy, PartialEq, Eq, codec::Encode, codec::Decode, scale_info::TypeInfo)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct SubnetPrice {
    pub netuid: NetUid,
    /// Price of one alpha in rao of TAO.
    pub price: u64,
}

sp_api::decl_runtime_apis! {
    /// Neurons of a subnet.
    pub trait NeuronInfoRuntimeApi {
        /// All neurons of a subnet, with weights and bonds.
        fn get_neurons(netuid: NetUid) -> Vec<NeuronInfo>;
        /// One neuron, with weights and bonds.
        fn get_neuron(netuid: NetUid, uid: u16) -> Option<NeuronInfo>;
        /// All neurons of a subnet.
        fn get_neurons_lite(netuid: NetUid) -> Vec<NeuronInfoLite>;
        /// One neuron.
        fn get_neuron_lite(netuid: NetUid, uid: u16) -> Option<NeuronInfoLite>;
    }

    /// Subnets.
    pub trait SubnetInfoRuntimeApi {
        /// A subnet in the format before dynamic TAO.
        fn get_subnet_info(netuid: NetUid) -> Option<SubnetInfo>;
        /// All subnets in the format before dynamic TAO.
        fn get_subnets_info() -> Vec<Option<SubnetInfo>>;
        /// A subnet with its identity.
        fn get_subnet_info_v2(netuid: NetUid) -> Option<SubnetInfov2>;
        /// All subnets with their identities.
        fn get_subnets_info_v2() -> Vec<Option<SubnetInfov2>>;
        /// Hyperparameters in the first format.
        fn get_subnet_hyperparams(netuid: NetUid) -> Option<SubnetHyperparams>;
        /// Hyperparameters in the second format.
        fn get_subnet_hyperparams_v2(netuid: NetUid) -> Option<SubnetHyperparamsV2>;
        /// Hyperparameters with their names.
        fn get_subnet_hyperparams_v3(netuid: NetUid) -> Option<Vec<HyperparamEntry>>;
        /// All subnets with their pools.
        fn get_all_dynamic_info() -> Vec<Option<DynamicInfo>>;
        /// A subnet with its pool.
        fn get_dynamic_info(netuid: NetUid) -> Option<DynamicInfo>;
        /// The metagraphs of all subnets.
        fn get_all_metagraphs() -> Vec<Option<Metagraph>>;
        /// The metagraph of a subnet.
        fn get_metagraph(netuid: NetUid) -> Option<Metagraph>;
        /// The metagraphs of all mechanisms.
        fn get_all_mechagraphs() -> Vec<Option<Metagraph>>;
        /// The metagraph of a mechanism.
        fn get_mechagraph(netuid: NetUid, mecid: MechId) -> Option<Metagraph>;
        /// Values of all neurons of a subnet.
        fn get_subnet_state(netuid: NetUid) -> Option<SubnetState>;
        /// Selected fields of a metagraph.
        fn get_selective_metagraph(netuid: NetUid, metagraph_indexes: Vec<u16>) -> Option<SelectiveMetagraph>;
        /// Selected fields of a mechanism's metagraph.
        fn get_selective_mechagraph(
            netuid: NetUid,
            subid: MechId,
            metagraph_indexes: Vec<u16>
        ) -> Option<SelectiveMetagraph>;
        /// Block of the next epoch.
        fn get_next_epoch_start_block(netuid: NetUid) -> Option<u64>;
        /// TAO emitted per block.
        fn get_block_emission() -> TaoBalance;
        /// Hotkey on which the earnings of a coldkey's miners are staked.
        fn get_coldkey_auto_stake_hotkey(coldkey: AccountId32, netuid: NetUid) -> Option<AccountId32>;
        /// Subnet that a new subnet would replace.
        fn get_subnet_to_prune() -> Option<NetUid>;
        /// Account of a subnet.
        fn get_subnet_account_id(netuid: NetUid) -> Option<AccountId32>;
    }

    /// Stake of coldkeys.
    pub trait StakeInfoRuntimeApi {
        /// All stake of a coldkey.
        fn get_stake_info_for_coldkey(coldkey_account: AccountId32) -> Vec<StakeInfo>;
        /// All stake of several coldkeys.
        fn get_stake_info_for_coldkeys(coldkey_accounts: Vec<AccountId32>) -> Vec<(AccountId32, Vec<StakeInfo>)>;
        /// Stake of a coldkey on a hotkey and subnet.
        fn get_stake_info_for_hotkey_coldkey_netuid(
            hotkey_account: AccountId32,
            coldkey_account: AccountId32,
            netuid: NetUid
        ) -> Option<StakeInfo>;
        /// Stake that each coldkey can remove.
        fn get_stake_availability_for_coldkeys(
            coldkey_accounts: Vec<AccountId32>,
            netuids: Option<Vec<NetUid>>
        ) -> BTreeMap<AccountId32, BTreeMap<NetUid, StakeAvailability>>;
        /// Fee for moving stake.
        fn get_stake_fee(
            origin: Option<(AccountId32, NetUid)>,
            origin_coldkey_account: AccountId32,
            destination: Option<(AccountId32, NetUid)>,
            destination_coldkey_account: AccountId32,
            amount: u64
        ) -> u64;
        /// Lock of a coldkey. This chain has no locks.
        fn get_coldkey_lock(coldkey: AccountId32, netuid: NetUid) -> Option<LockState>;
        /// Conviction of the locks on a hotkey. This chain has no locks.
        fn get_hotkey_conviction(hotkey: AccountId32, netuid: NetUid) -> U64F64;
        /// Hotkey with the highest conviction. This chain has no locks.
        fn get_most_convicted_hotkey_on_subnet(netuid: NetUid) -> Option<AccountId32>;
    }

    /// Delegates.
    pub trait DelegateInfoRuntimeApi {
        /// All delegates.
        fn get_delegates() -> Vec<DelegateInfo<AccountId32>>;
        /// One delegate.
        fn get_delegate(delegate_account: AccountId32) -> Option<DelegateInfo<AccountId32>>;
        /// Delegates on which a coldkey has stake.
        fn get_delegated(delegatee_account: AccountId32) -> Vec<Delegated>;
    }

    /// Price of a subnet.
    pub trait SubnetRegistrationRuntimeApi {
        /// Current price of a new subnet.
        fn get_network_registration_cost() -> TaoBalance;
        /// Account that can set the weights of a hotkey on a mechanism.
        fn get_mech_weight_delegate(netuid: NetUid, mecid: MechId, hotkey: AccountId32) -> Option<AccountId32>;
        /// Current price of commitments on a channel, or `None` if they are free.
        fn get_commit_burn(netuid: NetUid, mecid: MechId, channel: u8) -> Option<CommitBurnParameters>;
        /// Encoded commitment of a hotkey on a channel.
        fn get_channel_commitment(
            netuid: NetUid,
            mecid: MechId,
            channel: u8,
            hotkey: AccountId32
        ) -> Option<Vec<u8>>;
    }

    /// Baskets of root dividends. This chain pays root dividends in alpha, so all baskets are empty.
    pub trait BetaBasketRuntimeApi {
        /// TAO that a coldkey can claim from all baskets.
        fn get_root_basket_owed(coldkey: AccountId32) -> TaoBalance;
        /// Hotkey, shares and value of each basket in which a coldkey has shares.
        fn get_root_basket_positions(coldkey: AccountId32) -> Vec<(AccountId32, u64, TaoBalance)>;
        /// TAO that a coldkey can claim from the basket of a hotkey.
        fn get_basket_payout(hotkey: AccountId32, coldkey: AccountId32) -> TaoBalance;
    }

    /// Prices and swaps.
    pub trait SwapRuntimeApi {
        /// Price of one alpha in rao of TAO.
        fn current_alpha_price(netuid: NetUid) -> u64;
        /// Prices of all subnets.
        fn current_alpha_price_all() -> Vec<SubnetPrice>;
        /// Simulates a swap of TAO for alpha.
        fn sim_swap_tao_for_alpha(netuid: NetUid, tao: TaoBalance) -> SimSwapResult;
        /// Simulates a swap of alpha for TAO.
        fn sim_swap_alpha_for_tao(netuid: NetUid, alpha: AlphaBalance) -> SimSwapResult;
    }
}
