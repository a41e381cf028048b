//! Builds the warning about funds that the subnet's code could move by having a hash signed.

use sidecar_util::{Neuron, RAO_PER_TAO, Tao};

/// Maximum balance of the hotkey's account that does not cause a warning. The account needs little: setting its own
/// weights is free, and a proxy needs a deposit of a tenth of this amount.
pub(crate) const BALANCE_MAX: Tao = Tao::from_rao(RAO_PER_TAO);

/// Returns a warning with its fix if the hotkey's account has funds at risk. The text omits the balance, so that it
/// does not change whenever a fee is paid.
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
