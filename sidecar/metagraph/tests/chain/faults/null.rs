//! Tests subnets with Null consensus, which have up to 2,500 neurons and a single validator that sets weights.

use std::sync::Arc;

use serde_json::{Value, json};
use sidecar_metagraph::extrinsics::{Intent, OpenGate, Request, SubmitConfig, Submitter, Wait, Weights};
use sidecar_metagraph::keys::parse_hotkey;
use sidecar_metagraph::{At, ChainConnection, Querier, Reads};
use sidecar_util::chain::Channel;
use sidecar_util::{EpochConsensus, NetUid, Uid};

use super::chain::{Chain, NETUID, large_genesis, until};

/// The public development key `//Alice`.
const ALICE: &[u8] = br#"{"secretSeed": "0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a"}"#;

fn genesis(mechanisms: u8) -> Value {
    let mut genesis = large_genesis(2500);
    let subnet = &mut genesis["subnets"][0];
    subnet["neurons"][0] = json!({"hotkey": "//Alice", "coldkey": "//Alice", "stake": "90000"});
    subnet["hyperparameters"] = json!({
        "tempo": 10, "max_uids": 2500, "epoch_consensus": "null", "mechanism_count": mechanisms, "commit_reveal": false,
        "weights_rate_limit": 0, "min_allowed_weights": 1
    });
    genesis
}

#[tokio::test(flavor = "multi_thread")]
async fn null_subnets_accept_2500_weights_which_their_mechanisms_share() {
    for (mechanisms, maximum) in [(1, 2500), (2, 1250)] {
        let chain = Chain::start(&genesis(mechanisms), &["--block-time", "1s"]);
        // The first epoch gives the permit.
        chain.blocks(12);
        let querier = Querier::spawn(chain.config());
        let has_permit = |view: &sidecar_metagraph::ChainView| {
            view.metagraph.as_ref().is_some_and(|metagraph| metagraph.neurons[0].validator_permit)
        };
        let view = until(&querier, "with a permit", has_permit).await;
        let metagraph = view.metagraph.as_ref().unwrap();
        assert_eq!((metagraph.neurons.len(), metagraph.epoch_consensus), (2500, EpochConsensus::Null));
        assert_eq!(metagraph.neurons.iter().filter(|neuron| neuron.validator_permit).count(), 1);

        let journal = tempfile::tempdir().unwrap();
        let config = SubmitConfig::new(vec![chain.endpoint.as_str().into()], journal.path().to_owned());
        let submitter = Submitter::spawn(config, parse_hotkey(ALICE).unwrap(), Arc::new(OpenGate)).unwrap();
        let set = async |count: u16| {
            let (uids, values) = ((0..count).collect(), vec![u16::MAX; count.into()]);
            let weights = Weights { netuid: NETUID, mecid: None, uids, hotkeys: Vec::new(), values, version_key: 0 };
            submitter
                .handle()
                .submit(Intent { key: count.to_string(), request: Request::Weights(weights), wait: Wait::Finalized })
                .await
        };
        if maximum < 2500 {
            let error = set(maximum + 1).await.unwrap_err();
            assert_eq!(error.chain_error(), Some("TooManyWeightsForNullMechanism"), "{error}");
        }
        set(maximum).await.unwrap();
        let weights = querier.handle().reads().weights_of(NETUID, 0, Uid(0), At::Best).await.unwrap().value;
        assert_eq!(weights.targets.len(), usize::from(maximum));
        submitter.shutdown().await;
        querier.shutdown().await;
    }
}

#[tokio::test]
async fn channels_have_commitments() {
    let chain = Chain::fast();
    let reads = Reads::over(ChainConnection::open(&chain.endpoint.as_str().into(), Arc::default()).await.unwrap());
    let hotkey = parse_hotkey(ALICE).unwrap().hotkey();
    let channel = Channel { netuid: NetUid(1), mechanism: 1, channel: 200 };
    assert_eq!(reads.channel_commitment(channel, hotkey, At::Head).await.unwrap().value, None);
    for channel in [None, Some(channel)] {
        assert_eq!(reads.revealed_commitments(NETUID, hotkey, channel, At::Head).await.unwrap().value, []);
    }
}
