//! Extrinsic fees. Hotkey calls are free, unless the genesis file sets `hotkey_fees`, in which case the coldkey pays.
//!
//! As on mainnet, a hotkey cannot spend its coldkey's TAO on a tip, so tips on these calls are ignored. A hotkey
//! without an owner pays its own fees.

use frame_support::dispatch::Pays;
use frame_support::traits::NoDrop;
use frame_support::traits::fungible::Credit;
use pallet_transaction_payment::{FungibleAdapter, OnChargeTransaction, TxCreditHold};
use sp_runtime::traits::{DispatchInfoOf, PostDispatchInfoOf};
use sp_runtime::transaction_validity::TransactionValidityError;

use crate::pallets::{commitments, subtensor};
use crate::runtime::{AccountId, Balances, Runtime, RuntimeCall};

/// Fees are burned. The author is a development account, and its balance should stay easy to predict.
type Payment = FungibleAdapter<Balances, ()>;

type LiquidityInfo = <Payment as OnChargeTransaction<Runtime>>::LiquidityInfo;

/// Takes the fee from the account that has to pay it.
pub struct FeePayer;

frame_support::parameter_types! {
    /// `hotkey_fees` of the genesis file.
    pub(crate) storage HotkeyFees: bool = false;
}

/// Whether the calls of hotkeys cost a fee.
pub(crate) fn hotkeys_pay() -> Pays {
    if HotkeyFees::get() { Pays::Yes } else { Pays::No }
}

/// The coldkey that pays for a call, or `None` if the signer does.
fn coldkey_of(signer: &AccountId, call: &RuntimeCall) -> Option<AccountId> {
    use subtensor::Call;
    let is_of_hotkey = matches!(
        call,
        RuntimeCall::SubtensorModule(
            Call::set_weights { .. }
                | Call::set_mechanism_weights { .. }
                | Call::batch_set_weights { .. }
                | Call::commit_weights { .. }
                | Call::commit_mechanism_weights { .. }
                | Call::batch_commit_weights { .. }
                | Call::commit_crv3_mechanism_weights { .. }
                | Call::commit_timelocked_weights { .. }
                | Call::commit_timelocked_mechanism_weights { .. }
                | Call::reveal_weights { .. }
                | Call::reveal_mechanism_weights { .. }
                | Call::batch_reveal_weights { .. }
                | Call::serve_axon { .. }
                | Call::serve_axon_tls { .. }
                | Call::serve_prometheus { .. }
                | Call::associate_evm_key { .. }
        ) | RuntimeCall::Commitments(commitments::Call::set_commitment { .. })
    );
    is_of_hotkey.then(|| subtensor::Owner::<Runtime>::try_get(signer).ok()).flatten()
}

/// The account that pays, the whole amount, and the tip in it.
fn bill<'a>(
    signer: &'a AccountId,
    coldkey: Option<&'a AccountId>,
    with_tip: u64,
    tip: u64,
) -> (&'a AccountId, u64, u64) {
    match coldkey {
        Some(coldkey) => (coldkey, with_tip.saturating_sub(tip), 0),
        None => (signer, with_tip, tip),
    }
}

impl TxCreditHold<Runtime> for FeePayer {
    type Credit = NoDrop<Credit<AccountId, Balances>>;
}

impl OnChargeTransaction<Runtime> for FeePayer {
    type Balance = u64;
    /// The coldkey that has paid, and the tip of a signer that has paid.
    type LiquidityInfo = (Option<AccountId>, LiquidityInfo);

    fn withdraw_fee(
        who: &AccountId,
        call: &RuntimeCall,
        info: &DispatchInfoOf<RuntimeCall>,
        fee_with_tip: u64,
        tip: u64,
    ) -> Result<Self::LiquidityInfo, TransactionValidityError> {
        let coldkey = coldkey_of(who, call);
        let (payer, fee, tip) = bill(who, coldkey.as_ref(), fee_with_tip, tip);
        let tip_credit = <Payment as OnChargeTransaction<Runtime>>::withdraw_fee(payer, call, info, fee, tip)?;
        Ok((coldkey, tip_credit))
    }

    fn can_withdraw_fee(
        who: &AccountId,
        call: &RuntimeCall,
        info: &DispatchInfoOf<RuntimeCall>,
        fee_with_tip: u64,
        tip: u64,
    ) -> Result<(), TransactionValidityError> {
        let coldkey = coldkey_of(who, call);
        let (payer, fee, tip) = bill(who, coldkey.as_ref(), fee_with_tip, tip);
        <Payment as OnChargeTransaction<Runtime>>::can_withdraw_fee(payer, call, info, fee, tip)
    }

    fn correct_and_deposit_fee(
        who: &AccountId,
        info: &DispatchInfoOf<RuntimeCall>,
        post_info: &PostDispatchInfoOf<RuntimeCall>,
        corrected_fee_with_tip: u64,
        tip: u64,
        (coldkey, tip_credit): Self::LiquidityInfo,
    ) -> Result<(), TransactionValidityError> {
        let (payer, fee, tip) = bill(who, coldkey.as_ref(), corrected_fee_with_tip, tip);
        <Payment as OnChargeTransaction<Runtime>>::correct_and_deposit_fee(payer, info, post_info, fee, tip, tip_credit)
    }
}
