//! Reads the subject in a `signer.json` of release 77bb755, which has the netuid between the account and the genesis
//! hash.

/// Returns a stored subject in the current form.
pub(super) fn without_netuid(subject: &str) -> String {
    match subject.split(' ').collect::<Vec<_>>()[..] {
        [account, _netuid, genesis] => format!("{account} {genesis}"),
        _ => subject.to_owned(),
    }
}
