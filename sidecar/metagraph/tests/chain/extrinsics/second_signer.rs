//! Tests the detection of a second signer. The chain only stores the block of the latest weights, so the submitter's
//! own weights can hide those of a second signer.

use std::sync::Arc;

use serde_json::json;
use sidecar_metagraph::extrinsics::{
    AttemptRecord, ForeignExtrinsic, Gate, GateError, Intent, NeuronPart, OpenGate, SubmitConfig, Submitter, Wait,
    Watched,
};
use sidecar_util::NetUid;
use subxt::dynamic::Value;
use subxt_signer::sr25519::dev;

use super::lab::{Lab, WATCHED, alice, commit, intent, set_weights, submit};

const WEIGHTS: NeuronPart = NeuronPart::Weights(0);

fn second_signer(lab: &Lab) -> Submitter {
    let config = SubmitConfig::new(vec![lab.endpoint.as_str().into()], lab.directory.path().join("other"));
    Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn second_signer_is_found_behind_newer_own_weights() {
    let lab = Lab::start(&json!({}), &[]);
    let (own, other) = (lab.submitter(), second_signer(&lab));
    let block = submit(&other, "a", set_weights(&[1], &[1])).await.unwrap().block;
    for key in ["b", "c"] {
        submit(&own, key, set_weights(&[2], &[1])).await.unwrap();
    }
    assert_eq!(lab.check(&own, WATCHED).await.foreign, [ForeignExtrinsic { block, part: WEIGHTS }]);
    assert_eq!(lab.check(&own, Watched { checked: block, ..WATCHED }).await.foreign, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_commitment_does_not_hide_the_weights_of_a_second_signer() {
    let lab = Lab::start(&json!({}), &[]);
    let (own, other) = (lab.submitter(), second_signer(&lab));
    submit(&own, "a", set_weights(&[2], &[1])).await.unwrap();
    submit(&other, "a", set_weights(&[1], &[1])).await.unwrap();
    submit(&other, "b", commit("newer")).await.unwrap();
    let foreign = lab.check(&own, WATCHED).await.foreign;
    assert_eq!(foreign.iter().map(|one| one.part).collect::<Vec<_>>(), [NeuronPart::Commitment, WEIGHTS]);
}

#[tokio::test(flavor = "multi_thread")]
async fn second_signer_is_found_in_the_block_of_own_weights() {
    let lab = Lab::start(&json!({}), &["--block-time", "3600s"]);
    let (own, other) = (lab.submitter(), second_signer(&lab));
    for signer in [&other, &own] {
        signer.handle().submit(Intent { wait: Wait::Sent, ..intent("a", set_weights(&[1], &[1])) }).await.unwrap();
    }
    lab.blocks(5);
    let block = submit(&own, "a", set_weights(&[1], &[1])).await.unwrap().block;
    assert_eq!(lab.check(&own, WATCHED).await.foreign, [ForeignExtrinsic { block, part: WEIGHTS }]);
}

#[tokio::test(flavor = "multi_thread")]
async fn second_signer_is_found_in_deeply_nested_calls() {
    let lab = Lab::start(&json!({}), &[]);
    let (own, client) = (lab.submitter(), lab.client().await);
    submit(&own, "a", set_weights(&[2], &[1])).await.unwrap();
    let mut transactions = client.tx().await.unwrap();
    let one = || Value::unnamed_composite([Value::u128(1)]);
    let mut call = Value::unnamed_variant("set_weights", [Value::u128(1), one(), one(), Value::u128(0)]);
    let mut pallet = "SubtensorModule";
    for _ in 0..250 {
        call = Value::unnamed_variant("batch", [Value::unnamed_composite([Value::unnamed_variant(pallet, [call])])]);
        pallet = "Utility";
    }
    let batch = subxt::tx::dynamic(pallet, "batch", (vec![Value::unnamed_variant(pallet, [call])],));
    // The encoder of this test is recursive too.
    let runtime = tokio::runtime::Handle::current();
    let send = move || {
        let signed = runtime.block_on(transactions.create_signed(&batch, &dev::alice(), <_>::default())).unwrap();
        let sent = runtime.block_on(signed.submit_and_watch()).unwrap();
        runtime.block_on(sent.wait_for_finalized()).unwrap();
    };
    std::thread::Builder::new().stack_size(256 << 20).spawn(send).unwrap().join().unwrap();
    assert_eq!(lab.check(&own, WATCHED).await.foreign[0].part, WEIGHTS);
}

/// The gate of a sidecar without its API server.
struct CutOff;

#[async_trait::async_trait]
impl Gate for CutOff {
    async fn permit(&self, _: &str, _: NetUid, _: Option<&AttemptRecord>) -> Result<(), GateError> {
        Ok(())
    }

    fn unverified(&self) -> Option<Watched> {
        Some(WATCHED)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_weights_of_a_successor_stop_a_signer_that_is_cut_off() {
    let lab = Lab::start(&json!({}), &[]);
    let (own, successor) = (Submitter::spawn(lab.config(), alice(), Arc::new(CutOff)).unwrap(), second_signer(&lab));
    submit(&successor, "a", commit("warming up")).await.unwrap();
    submit(&own, "a", set_weights(&[1], &[1])).await.unwrap();

    let block = submit(&successor, "b", set_weights(&[2], &[1])).await.unwrap().block;
    submit(&successor, "c", commit("newer than the weights")).await.unwrap();
    let error = submit(&own, "b", set_weights(&[1], &[1])).await.unwrap_err();
    assert!(format!("{error:?}").contains(&format!("has signed in block {block}")), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_search_for_a_successor_stops_no_weights() {
    let lab = Lab::start(&json!({}), &[]);
    let own = Submitter::spawn(lab.config(), alice(), Arc::new(CutOff)).unwrap();
    submit(&own, "a", set_weights(&[1], &[1])).await.unwrap();
    lab.fault(&json!({ "kind": "rate_limit", "code": -32004, "per_second": 0, "methods": ["chain_getBlockHash"] }));
    submit(&own, "b", set_weights(&[2], &[1])).await.unwrap();
    assert!(lab.struck("rate_limit") > 0);
}
