//! Tests the health check of `subnets`, which needs only the address of a hotkey.

use std::process::Command;

use serde_json::{Value, json};

use super::chain::Devchain;
use super::{pair, seed};

/// The exit code, and all output.
fn subnets(chain: &Devchain, hotkey: &str, flags: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    let output =
        command.args(["subnets", "--endpoint", &chain.endpoint(), "--hotkey", hotkey]).args(flags).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn address(id: u8) -> String {
    pair(id).hotkey().to_string()
}

/// Hotkey 1 validates on subnets 1 to 4, and mines on 5 and 6. Each subnet is in another state, and 7 lacks the hotkey.
fn chain() -> Devchain {
    let subnet = |netuid: u8| {
        let own = json!({
            "hotkey": address(if netuid == 7 { 3 } else { 1 }), "coldkey": "//Bob", "stake": if netuid <= 4 { "2000" } else { "0" },
        });
        let weights = [[
            match netuid {
                5 => 0,
                6 => 3,
                _ => 2,
            },
            1,
        ]];
        let other = json!({ "hotkey": address(2), "coldkey": "//Dave", "stake": "9000", "weights": weights });
        let neurons = [
            own,
            other,
            json!({ "hotkey": "//Miner", "coldkey": "//Eve" }),
            json!({ "hotkey": "//Owner", "coldkey": "//Alice" }),
        ];
        // The activity cutoff is 500 blocks, except on the subnets with late and expired weights.
        let cutoff = match netuid {
            3 => 20_000,
            4 => 5_000,
            _ => 50_000,
        };
        let rules = json!({ "tempo": 10, "commit_reveal": false, "weights_rate_limit": 0, "activity_cutoff_factor_milli": cutoff });
        json!({ "netuid": netuid, "owner": "//Alice", "hyperparameters": rules, "neurons": neurons })
    };
    let mut chain = Devchain::with_genesis(&json!({ "subnets": (1..=7).map(subnet).collect::<Value>() }));
    chain.block_time = "instant";
    chain.run();
    let from = format!("--from=0x{}", hex::encode(seed(1)));
    for (netuid, weights) in [("1", "2:1"), ("2", "2:1,3:3"), ("4", "2:1"), ("3", "2:1")] {
        chain.transact(&["set-weights", &from, "--netuid", netuid, "--weights", weights]);
    }
    chain.make_blocks(120);
    chain
}

#[test]
fn address_is_enough_to_find_each_problem_also_behind_a_rate_limit() {
    let (chain, hotkey) = (chain(), address(1));
    let (code, text) = subnets(&chain, &hotkey, &[]);
    eprintln!("{text}");
    let row = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        format!("{} {} {}", words[0], words[2], words[words.len() - 1])
    };
    let expected = [
        "4 validator WeightsStale",
        "2 validator VtrustLow",
        "3 validator WeightsLate",
        "6 miner NoIncentive",
        "1 validator -",
        "5 miner -",
    ];
    assert_eq!(
        (code, text.lines().skip(3).take(6).map(row).collect::<Vec<_>>()),
        (0, expected.map(String::from).into())
    );
    assert!(text.contains("the subnet burns 100%") && !text.contains("Subnet 7"));

    for (netuids, expected, part) in [
        ("1,5,6", 0, "Miner earnings"),
        ("3", 2, "WeightsLate"),
        ("1,7", 2, "not registered"),
        ("99", 2, "does not exist"),
    ] {
        let (code, text) = subnets(&chain, &hotkey, &["--check", "--netuid", netuids]);
        assert!(code == expected && text.contains(part), "{netuids}: {code} {text}");
    }
    let (code, text) = subnets(&chain, &address(9), &["--check"]);
    assert!(code == 2 && text.contains("not registered on any subnet"), "{text}");
    let (code, text) = subnets(&chain, "5Wrong", &[]);
    assert!(code != 0 && text.contains("--hotkey: `5Wrong`"), "{text}");

    chain.fault(&json!({ "kind": "rate_limit", "per_second": 1, "burst": 20 }));
    let (_, text) = subnets(&chain, &hotkey, &["--output=json"]);
    let report: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}"));
    assert_eq!([&report["health"][0]["weights_expire_s"], &report["subnets"][5]["netuid"]], [0, 6]);
}

/// The hotkey validates on a subnet with a cutoff of one epoch, and on one that has abandoned mechanism 0. On the third, it
/// has a permit but neither weights nor incentive, so it could be a miner or a validator.
#[test]
fn unusual_subnets_and_a_transient_error_raise_no_false_alarm() {
    let subnet = |netuid: u8, mut rules: Value| {
        rules["commit_reveal"] = json!(false);
        rules["weights_rate_limit"] = json!(0);
        let neurons = [
            json!({ "hotkey": address(1), "coldkey": "//Bob", "stake": "2000" }),
            json!({ "hotkey": "//Miner", "coldkey": "//Eve" }),
            json!({ "hotkey": address(2), "coldkey": "//Dave", "stake": "2000", "weights": [[1, 1]] }),
        ];
        json!({ "netuid": netuid, "owner": "//Alice", "hyperparameters": rules, "neurons": neurons })
    };
    let mut chain = Devchain::with_genesis(&json!({ "subnets": [
        subnet(1, json!({ "tempo": 60, "activity_cutoff_factor_milli": 1000 })),
        subnet(2, json!({ "tempo": 10, "mechanism_count": 2, "mechanism_emission_split": [0, 65535] })),
        subnet(3, json!({ "tempo": 10, "activity_cutoff_factor_milli": 50_000 })),
    ] }));
    chain.block_time = "instant";
    chain.run();
    let from = format!("--from=0x{}", hex::encode(seed(1)));
    let set_weights = |netuid, mechanism| {
        chain.transact(&["set-weights", &from, "--netuid", netuid, "--mecid", mechanism, "--weights", "1:1"]);
    };
    let check = |netuids| subnets(&chain, &address(1), &["--check", "--netuid", netuids]);
    set_weights("2", "0");
    for _ in 0..4 {
        set_weights("1", "0");
        set_weights("2", "1");
        chain.make_blocks(45);
    }
    chain.fault(
        &json!({ "kind": "reject", "code": -32000, "methods": ["state_call"], "containing": "SubnetInfo", "times": 1 }),
    );
    let (code, text) = check("1,2");
    assert_eq!(code, 0, "{text}");
    let (_, text) = check("3");
    assert!(text.contains(" unknown ") && text.contains("WeightsNeverSet") && !text.contains("NoIncentive"), "{text}");
    assert!(text.contains("If it is a validator") && text.contains("Otherwise, the miner earns nothing"), "{text}");

    chain.make_blocks(120);
    for netuid in ["1", "2"] {
        let (code, text) = check(netuid);
        assert!(code == 2 && text.contains("WeightsStale"), "{text}");
    }
}

/// A miner would have nothing to fix on the first subnet, which burns its emissions. On the second, nobody has set
/// weights, so the hotkey is paid for its stake.
#[test]
fn permit_without_weights_fails_the_check_where_a_miner_would_pass() {
    let subnet = |netuid: u8, weights: Value| {
        let neurons = [
            json!({ "hotkey": address(1), "coldkey": "//Bob", "stake": "2000" }),
            json!({ "hotkey": "//Owner", "coldkey": "//Alice" }),
            json!({ "hotkey": address(2), "coldkey": "//Dave", "stake": "9000", "weights": weights }),
        ];
        let rules = json!({ "tempo": 10, "activity_cutoff_factor_milli": 50_000 });
        json!({ "netuid": netuid, "owner": "//Alice", "hyperparameters": rules, "neurons": neurons })
    };
    let mut chain = Devchain::with_genesis(&json!({ "subnets": [subnet(1, json!([[1, 1]])), subnet(2, json!([]))] }));
    chain.block_time = "instant";
    chain.run();
    chain.make_blocks(60);
    for netuid in ["1", "2"] {
        let (code, text) = subnets(&chain, &address(1), &["--check", "--netuid", netuid]);
        assert!(code == 2 && text.contains("WeightsNeverSet"), "{text}");
    }
}
