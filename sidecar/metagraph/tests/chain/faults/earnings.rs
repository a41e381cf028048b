//! Compares the earnings calculated from a metagraph with the actual growth in stake.

use serde_json::{Value, json};
use sidecar_metagraph::Querier;
use sidecar_util::{Alpha, Metagraph};

use super::chain::{Chain, until};

const TEMPO: u64 = 10;
/// UIDs of the miners. The last one belongs to the owner of the subnet.
const MINERS: [usize; 3] = [2, 3, 4];

/// The metagraphs after two epochs in a row, in which two validators reward other miners in each mechanism.
async fn two_epochs(mut hyperparameters: Value) -> (Metagraph, Metagraph) {
    let mechanisms = hyperparameters["mechanism_count"].as_u64().unwrap_or(1);
    hyperparameters["tempo"] = json!(TEMPO);
    hyperparameters["commit_reveal"] = json!(false);
    let neuron = |name: &str, coldkey: &str, stake: &str| json!({ "hotkey": name, "coldkey": coldkey, "stake": stake });
    let neurons = [
        neuron("//Alice", "//Ferdie", "500000"),
        neuron("//Bob", "//Ferdie", "200000"),
        neuron("//Charlie", "//Ferdie", "0"),
        neuron("//Dave", "//Ferdie", "0"),
        neuron("//Burnt", "//Eve", "0"),
    ];
    let subnet = json!({ "netuid": 1, "owner": "//Eve", "owner_hotkey": "//Owner", "hyperparameters": hyperparameters, "neurons": neurons });
    let chain = Chain::start(&json!({ "subnets": [subnet] }), &["--block-time", "250ms"]);
    let validators: &[&str] =
        if hyperparameters["epoch_consensus"] == "null" { &["//Alice"] } else { &["//Alice", "//Bob"] };
    for validator in validators {
        for (mechanism, weights) in (0..mechanisms).zip(["2:6,3:1,4:1", "2:1,3:9"]) {
            let mechanism = format!("--mecid={mechanism}");
            let mut set =
                chain.tx(&["set-weights", "--netuid=1", "--from", validator, &mechanism, "--weights", weights]);
            assert!(set.status().unwrap().success());
        }
    }
    let querier = Querier::spawn(chain.config());
    let after = async |block: u64| {
        let view =
            until(&querier, "an epoch", |view| view.metagraph.as_ref().is_some_and(|it| it.last_step > block)).await;
        Metagraph::clone(view.metagraph.as_ref().unwrap())
    };
    let first = after(after(0).await.block + 2 * TEMPO).await;
    let second = after(first.last_step).await;
    (first, second)
}

fn assert_pay(shown: &Metagraph, (first, second): &(Metagraph, Metagraph)) {
    let epochs = (second.last_step - first.last_step) / TEMPO;
    for (before, after) in first.neurons.iter().zip(&second.neurons) {
        let grown = (after.alpha_stake.rao - before.alpha_stake.rao) * (7200 / TEMPO) / epochs;
        let figure = shown.earnings(&shown.neurons[usize::from(after.uid.0)]).alpha_per_day.rao;
        assert!(figure.abs_diff(grown) <= grown / 200, "UID {}: {figure} rao are shown, and {grown} paid", after.uid);
    }
}

fn ranks(metagraph: &Metagraph) -> [Option<usize>; 3] {
    MINERS.map(|uid| metagraph.earnings(&metagraph.neurons[uid]).rank)
}

#[tokio::test(flavor = "multi_thread")]
async fn earnings_with_one_mechanism_are_the_growth_of_the_stake() {
    let epochs = two_epochs(json!({})).await;
    assert_pay(&epochs.1, &epochs);
    assert_eq!(ranks(&epochs.1), [Some(1), Some(2), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn earnings_with_even_mechanisms_are_right_also_on_a_repaired_chain() {
    let epochs = two_epochs(json!({ "mechanism_count": 2 })).await;
    assert_pay(&epochs.1, &epochs);
    let mut repaired = epochs.1.clone();
    for neuron in &mut repaired.neurons {
        neuron.emission = Alpha::from_rao(neuron.emission.rao * 2);
    }
    assert_pay(&repaired, &epochs);
}

#[tokio::test(flavor = "multi_thread")]
async fn rank_with_uneven_mechanisms_follows_the_pay() {
    let split =
        json!({ "mechanism_count": 2, "mechanism_emission_split": [35_535, 30_000], "owner_cut_enabled": false });
    let epochs = two_epochs(split).await;
    assert_pay(&epochs.1, &epochs);
    assert!(epochs.1.neurons[2].emission > epochs.1.neurons[3].emission);
    assert_eq!(ranks(&epochs.1), [Some(2), Some(1), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn earnings_with_null_consensus_are_the_growth_of_the_stake() {
    let epochs = two_epochs(json!({ "mechanism_count": 2, "epoch_consensus": "null" })).await;
    assert_pay(&epochs.1, &epochs);
}

/// The first subnet pays its neurons more than the usual 82%, and the second one less.
#[tokio::test(flavor = "multi_thread")]
async fn earnings_with_several_mechanisms_follow_the_emission_weights() {
    let of = |weights: [u8; 5]| two_epochs(json!({ "mechanism_count": 2, "emission_weights": weights }));
    let (generous, burning) = tokio::join!(of([0, 0, 5, 25, 70]), of([10, 5, 18, 34, 33]));
    assert_pay(&generous.1, &generous);
    assert_pay(&burning.1, &burning);
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_that_also_validates_earns_only_the_validators_part() {
    let mut epochs = two_epochs(json!({ "emission_weights": [0, 0, 10, 20, 70] })).await;
    assert_pay(&epochs.1, &epochs);
    // Merge the second validator into the owner's miner.
    let metagraph = &mut epochs.1;
    let expected = metagraph.earnings(&metagraph.neurons[1]).alpha_per_day.rao;
    let validator = metagraph.neurons.remove(1);
    let owner = metagraph.neurons.last_mut().unwrap();
    owner.dividends = validator.dividends;
    owner.emission = Alpha::from_rao(owner.emission.rao + validator.emission.rao);
    let figure = metagraph.earnings(metagraph.neurons.last().unwrap()).alpha_per_day.rao;
    assert!(figure.abs_diff(expected) <= expected / 200, "{figure} rao are shown, and {expected} paid");
}
