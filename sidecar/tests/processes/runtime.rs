//! Tests the status of a sidecar after a runtime upgrade that removes a name.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;
use sidecar_util::config::NetworkConfig;

use super::chain::Devchain;
use super::pair;
use super::pod::{Pod, network};
use super::signer::submit;

/// The name that the proxy changes in the chain's metadata.
type Hidden = Arc<Mutex<Option<&'static str>>>;

/// Starts a proxy of the chain, and returns its endpoint.
fn proxy(chain: &Devchain, hidden: Hidden) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("ws://{}", listener.local_addr().unwrap());
    let address = chain.rpc().address.to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(node) = TcpStream::connect(&address) else { continue };
            let (mut requests, mut to_node) = (client.try_clone().unwrap(), node.try_clone().unwrap());
            let hidden = hidden.clone();
            std::thread::spawn(move || std::io::copy(&mut requests, &mut to_node));
            std::thread::spawn(move || respond(node, client, &hidden));
        }
    });
    endpoint
}

/// Passes the responses on, with the hidden name in capitals.
fn respond(mut node: TcpStream, mut client: TcpStream, hidden: &Hidden) -> std::io::Result<()> {
    let (mut chunk, mut pending) = (vec![0; 1 << 16], Vec::new());
    while let length @ 1.. = node.read(&mut chunk)? {
        pending.extend(&chunk[..length]);
        let mut ready = pending.len();
        if let Some(name) = *hidden.lock() {
            let (old, new) = (hex::encode(name).into_bytes(), hex::encode(name.to_uppercase()).into_bytes());
            for start in 0..pending.len() {
                if pending[start..].starts_with(&old) {
                    pending[start..][..new.len()].copy_from_slice(&new);
                } else if old.starts_with(&pending[start..]) {
                    // The next chunk may have the rest of the name.
                    ready = ready.min(start);
                }
            }
        }
        client.write_all(&pending[..ready])?;
        pending.drain(..ready);
    }
    Ok(())
}

#[test]
fn status_names_what_weights_need_and_the_new_runtime_lacks() {
    let neurons = [json!({"hotkey": pair(1).hotkey(), "coldkey": "//Ferdie", "stake": "5000"})];
    let rules = json!({"commit_reveal": true, "weights_rate_limit": 0});
    let mut chain =
        Devchain::with_genesis(&json!({"subnets": [{"netuid": 1, "hyperparameters": rules, "neurons": neurons}]}));
    chain.run();
    let hidden = Hidden::default();
    let mut pod = Pod::new("miner", 1);
    pod.configure(&NetworkConfig { endpoints: vec![proxy(&chain, hidden.clone()).into()], ..network(&chain) });
    pod.run();
    let first = pod.until("the submissions", |status| status.chain.synced && status.submissions.is_some());
    assert_eq!(first.submissions.unwrap().unsupported, None);

    let weights = json!({"uids": [0], "weights": [1]});
    for name in ["CommitRevealWeightsEnabled", "RevealPeriodEpochs", "get_next_epoch_start_block"] {
        *hidden.lock() = Some(name);
        chain.administer("POST", "/upgrade", &json!({}));
        pod.until(name, |status| {
            status.submissions.as_ref().and_then(|all| all.unsupported.as_ref()).is_some_and(|text| text.contains(name))
        });
        let answer = submit(&pod, "/v1/weights", name, &weights);
        assert!(answer.status != 200 && answer.body["detail"].to_string().contains(name), "{}", answer.text);
    }

    // This entry only serves a check.
    *hidden.lock() = Some("MinAllowedWeights");
    chain.administer("POST", "/upgrade", &json!({}));
    pod.until("a supported runtime", |status| status.submissions.as_ref().is_some_and(|all| all.unsupported.is_none()));
    assert_eq!(submit(&pod, "/v1/weights", "supported", &weights).status, 200);
}
