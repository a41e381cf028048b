//! Builds the warning about funds that the subnet's code could move by having a hash signed.

use sidecar_util::{Neuron, RAO_PER_TAO, Tao};

/// The hotkey's own weights are free, and a proxy needs a deposit of a tenth of this.
pub(crate) const BALANCE_MAX: Tao = Tao::from_rao(RAO_PER_TAO);

/// The risk and its fix. It has no amount, so it stays the same while fees are paid.
pub(crate) fn funds_warning(neuron: &Neuron, balance: Tao) -> Option<String> {
    let (state, fix) = if neuron.coldkey.as_bytes() == neuron.hotkey.as_bytes() {
        ("the hotkey is its own coldkey".to_owned(), "give it another coldkey")
    } else if balance > BALANCE_MAX {
        (format!("the hotkey's account has more than {BALANCE_MAX} TAO"), "transfer the rest to the coldkey")
    } else {
        return None;
    };
    Some(format!(
        "{state}, and the subnet's code could take its funds by having a limit order's hash signed: {fix}, or restrict \
         messagePatterns and domains in the signer policy"
    ))
}
