//! Tests delegate keys, other signature algorithms, and which account pays the fees.

use std::sync::Arc;

use serde_json::json;
use sidecar_metagraph::ChainConnection;
use sidecar_metagraph::extrinsics::{
    Authority, ExtrinsicClient, FailureClass, Grant, GrantScope, OpenGate, Signatory, SubmitConfig, SubmitError,
    Submitter,
};
use sidecar_metagraph::keys::HotkeyPair;

use super::lab::{ED25519_SEED, Lab, NETUID, WATCHED, alice, charlie, commit, set_weights, submit};

/// A proxy type that every version of the chain has, and that allows weights.
const PROXY_TYPE: &str = "NonFungible";

fn start(lab: &Lab, signatory: impl Into<Signatory>) -> Submitter {
    let signatory = signatory.into();
    let journal_dir = lab.directory.path().join(format!("{}-{}", signatory.account(), signatory.hotkey));
    Submitter::spawn(SubmitConfig { journal_dir, ..lab.config() }, signatory, Arc::new(OpenGate)).unwrap()
}

fn acting_for(hotkey: &HotkeyPair, delegate: HotkeyPair, authority: Authority) -> Signatory {
    Signatory { hotkey: hotkey.hotkey(), key: Arc::new(delegate), authority }
}

async fn grant(lab: &Lab, hotkey: HotkeyPair, grant: Grant) {
    let connection = ChainConnection::open(&lab.endpoint.as_str().into(), Arc::default()).await.unwrap();
    let (name, arguments) = grant.call();
    let done = ExtrinsicClient::over(connection).call(name, &arguments, &hotkey).await.unwrap();
    assert!(done.receipt.finalized && done.failure.is_none(), "{done:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ed25519_hotkey_sets_weights() {
    let lab = Lab::start(&json!({}), &[]);
    let submitter = start(&lab, HotkeyPair::from_ed25519_seed(&ED25519_SEED));
    // Every neuron may set a weight for itself.
    submit(&submitter, "a", set_weights(&[3], &[1])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_sets_weights_until_the_hotkey_revokes_it() {
    let lab = Lab::start(&json!({}), &[]);
    let delegate = charlie().hotkey();
    let submitter = start(&lab, acting_for(&alice(), charlie(), Authority::Proxy));
    let call = format!("Proxy.add_proxy(delegate: {delegate}, proxy_type: Weights, delay: 0)");
    let is_missing = async |key: &str| {
        let error = submit(&submitter, key, set_weights(&[1], &[1])).await.unwrap_err();
        assert!(matches!(error, SubmitError::Gate { .. }) && error.to_string().contains(&call), "{error}");
        assert_eq!(error.class(), FailureClass::Stop);
        let missing = lab.check(&submitter, WATCHED).await.missing_grant.unwrap();
        assert!(missing.contains(&call), "{missing}");
    };
    is_missing("a").await;
    let scope = GrantScope::Proxy { proxy_type: PROXY_TYPE.to_owned() };
    grant(&lab, alice(), Grant { delegate, scope: scope.clone(), revoke: false }).await;
    submit(&submitter, "b", set_weights(&[1], &[1])).await.unwrap();
    assert_eq!(lab.weights(1).await, [(1, u16::MAX)]);
    assert_eq!(lab.check(&submitter, WATCHED).await.missing_grant, None);
    grant(&lab, alice(), Grant { delegate, scope, revoke: true }).await;
    is_missing("c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_call_of_a_proxy_is_no_success() {
    let lab = Lab::start(&json!({}), &[]);
    let unregistered = HotkeyPair::from_seed(&[9; 32]).unwrap();
    let scope = GrantScope::Proxy { proxy_type: PROXY_TYPE.to_owned() };
    lab.pay(&unregistered.hotkey()).await;
    grant(&lab, unregistered.clone(), Grant { delegate: charlie().hotkey(), scope, revoke: false }).await;
    let submitter = start(&lab, acting_for(&unregistered, charlie(), Authority::Proxy));
    let error = submit(&submitter, "a", commit("x")).await.unwrap_err();
    assert_eq!(error.chain_error(), Some("AccountNotAllowedCommit"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unpaid_fee_names_the_account_that_pays_and_its_balance() {
    let lab = Lab::start(&json!({}), &[]);
    let delegate = HotkeyPair::from_seed(&[8; 32]).unwrap();
    let scope = GrantScope::Proxy { proxy_type: PROXY_TYPE.to_owned() };
    grant(&lab, alice(), Grant { delegate: delegate.hotkey(), scope, revoke: false }).await;
    let submitter = start(&lab, acting_for(&alice(), delegate.clone(), Authority::Proxy));
    let error = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap_err();
    let payer = format!("account {} pays the fee and has 0 TAO", delegate.hotkey());
    assert!(error.chain_error() == Some("Payment") && error.to_string().contains(&payer), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn weight_delegate_sets_weights_until_the_hotkey_revokes_it() {
    let lab = Lab::start(&json!({}), &[]);
    let delegate = charlie().hotkey();
    let submitter = start(&lab, acting_for(&alice(), charlie(), Authority::WeightDelegate));
    let set = async |key: &str| submit(&submitter, key, set_weights(&[1], &[1])).await;
    let error = set("a").await.unwrap_err().to_string();
    let call = format!("SubtensorModule.set_mech_weight_delegate(netuid: 1, mecid: 0, delegate: {delegate})");
    assert!(error.contains(&call), "{error}");
    let scope = GrantScope::Weights { netuid: NETUID, mecid: 0 };
    grant(&lab, alice(), Grant { delegate, scope: scope.clone(), revoke: false }).await;
    set("b").await.unwrap();
    assert_eq!(lab.weights(1).await, [(1, u16::MAX)]);
    grant(&lab, alice(), Grant { delegate, scope, revoke: true }).await;
    assert!(set("c").await.unwrap_err().to_string().contains(&call));
}

#[tokio::test(flavor = "multi_thread")]
async fn weight_delegate_cannot_publish_commitments() {
    let lab = Lab::start(&json!({}), &[]);
    let submitter = start(&lab, acting_for(&alice(), charlie(), Authority::WeightDelegate));
    let error = submit(&submitter, "a", commit("x")).await.unwrap_err().to_string();
    assert!(error.contains("can only set weights"), "{error}");
}
