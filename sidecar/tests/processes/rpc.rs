//! A minimal JSON-RPC and SCALE client for the chain. It shares no code with the sidecar, so tests can compare both.

use std::net::TcpStream;

use codec::{Compact, Decode as _, Encode as _};
use serde_json::{Value, json};
use sidecar_metagraph::keys::HotkeyPair;
use sidecar_util::{BlockHash, Hotkey};

use super::pod::exchange;

/// Index of the pallet `SubtensorModule`, as on the public chain.
pub(crate) const SUBTENSOR: u8 = 7;

/// Storage prefix of `SubtensorModule.LastUpdate`.
const LAST_UPDATE: &str = "658faa385070e074c85bf6b568cf0555696e262a16e52255a69d8acd79354146";

/// Maximum length of a payload that is signed directly. For longer ones, the hash is signed.
const PAYLOAD_BYTES_MAX: usize = 256;

/// JSON-RPC client of a chain.
pub(crate) struct Rpc<'a> {
    pub(crate) address: &'a str,
    pub(crate) genesis_hash: BlockHash,
}

/// Weights or bonds of one validator: UID and value.
pub(crate) type Row = Vec<(u16, u16)>;

impl Rpc<'_> {
    pub(crate) fn ask(&self, method: &str, params: &Value) -> Value {
        let body = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).to_string();
        let stream = TcpStream::connect(self.address).unwrap();
        let headers = [("Content-Type".to_owned(), "application/json".to_owned())];
        let (_, _, answer) = exchange(stream, "POST", "/", &headers, body.as_bytes()).unwrap();
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        assert!(answer["error"].is_null(), "{method} {params}: {answer}");
        answer["result"].clone()
    }

    /// Returns the hash of a block.
    pub(crate) fn block_hash(&self, block: u64) -> String {
        self.ask("chain_getBlockHash", &json!([block])).as_str().unwrap().to_owned()
    }

    /// Returns all extrinsics that an account signed, with their block numbers.
    pub(crate) fn signed_by(&self, account: &Hotkey) -> Vec<(u64, Vec<u8>)> {
        let header = self.ask("chain_getHeader", &json!([]));
        let last = u64::from_str_radix(header["number"].as_str().unwrap().trim_start_matches("0x"), 16).unwrap();
        // A signed extrinsic of version 4, whose signer is an account id.
        let head = [&[0x84, 0][..], account.as_bytes()].concat();
        let mut found = Vec::new();
        for block in 0..=last {
            let body = self.ask("chain_getBlock", &json!([self.block_hash(block)]));
            for extrinsic in body["block"]["extrinsics"].as_array().unwrap() {
                let bytes = unhex(extrinsic);
                // The length of the extrinsic comes first, in one, two or four bytes.
                if [1, 2, 4].iter().any(|length| bytes.get(*length..).is_some_and(|rest| rest.starts_with(&head))) {
                    found.push((block, bytes));
                }
            }
        }
        found
    }

    /// Returns the number of an account's extrinsics that are in blocks.
    pub(crate) fn nonce(&self, account: &str) -> u64 {
        let found = self.ask("state_call", &json!(["AccountNonceApi_account_nonce", hex(bytes_of(account))]));
        u64::from(u32::from_le_bytes(unhex(&found).try_into().unwrap()))
    }

    /// Returns weights and bonds of a neuron at a block, as reported by the runtime.
    pub(crate) fn weights_and_bonds(&self, uid: u16, block_hash: &str) -> (Row, Row) {
        let arguments = [1_u16.to_le_bytes(), uid.to_le_bytes()].concat();
        let found = self.ask("state_call", &json!(["NeuronInfoRuntimeApi_get_neuron", hex(&arguments), block_hash]));
        let bytes = unhex(&found);
        let mut scale = Scale(&bytes);
        assert_eq!(scale.take(1), [1], "no neuron {uid} at {block_hash}");
        // Hotkey, coldkey, uid, netuid, active; axon: block, version, ip, port, four bytes; Prometheus address.
        scale.take(64);
        assert_eq!((scale.compact(), scale.compact()), (uid.into(), 1));
        scale.take(1 + (8 + 4 + 16 + 2 + 4) + (8 + 4 + 16 + 2 + 1));
        for _ in 0..scale.compact() {
            scale.take(32);
            scale.compact();
        }
        // Rank, emission, incentive, consensus, trust, validator trust, dividends, last update; permit.
        for _ in 0..8 {
            scale.compact();
        }
        scale.take(1);
        let (weights, bonds) = (scale.row(), scale.row());
        scale.compact();
        assert!(scale.0.is_empty(), "{} bytes left over", scale.0.len());
        (weights, bonds)
    }

    /// Signs a call of the pallet `SubtensorModule` and submits it.
    pub(crate) fn submit(&self, pair: &HotkeyPair, call_index: u8, arguments: &[u8]) {
        self.submit_call(pair, &[&[SUBTENSOR, call_index], arguments].concat());
    }

    /// Changes `LastUpdate` of the only neuron, without an extrinsic of its hotkey.
    pub(crate) fn set_last_update(&self, block: u64) {
        let key = [hex::decode(LAST_UPDATE).unwrap(), 1_u16.to_le_bytes().to_vec()].concat();
        let value = [compact(1), block.to_le_bytes().to_vec()].concat();
        self.set_storage(key, value);
    }

    /// Submits `System.set_storage`.
    pub(crate) fn set_storage(&self, key: Vec<u8>, value: Vec<u8>) {
        let item = [compact(key.len() as u64), key, compact(value.len() as u64), value].concat();
        self.sudo(&[&[0, 4][..], &compact(1), &item].concat());
    }

    /// Submits a call with `Sudo.sudo`, signed by the development account Alice.
    pub(crate) fn sudo(&self, call: &[u8]) {
        let alice = hex::decode("e5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a").unwrap();
        let alice = HotkeyPair::from_seed(&alice.try_into().unwrap()).unwrap();
        self.submit_call(&alice, &[&[12, 0], call].concat());
    }

    fn submit_call(&self, pair: &HotkeyPair, call: &[u8]) {
        let version = self.ask("state_getRuntimeVersion", &json!([]));
        let number = |name: &str| u32::try_from(version[name].as_u64().unwrap()).unwrap().to_le_bytes();
        // Immortal era; nonce; no tip; no metadata hash.
        let nonce = self.nonce(&pair.hotkey().to_string());
        let extra = [&[0][..], &compact(nonce), &[0], &[0]].concat();
        let genesis_hash = self.genesis_hash.0;
        let (spec, transaction) = (number("specVersion"), number("transactionVersion"));
        let payload = [call, &extra, &spec, &transaction, &genesis_hash, &genesis_hash, &[0]].concat();
        assert!(payload.len() <= PAYLOAD_BYTES_MAX, "the payload is too long: use shorter arguments");
        let signature = pair.sign(&payload);
        // Signed, version 4; address of the account; sr25519 signature.
        let signed = [&[0x84, 0][..], pair.hotkey().as_bytes(), &[1], &signature, &extra, call].concat();
        self.ask("author_submitExtrinsic", &json!([hex([compact(signed.len() as u64), signed].concat())]));
    }
}

/// Encodes texts as arguments of a call.
pub(crate) fn texts(texts: &[&str]) -> Vec<u8> {
    texts.iter().flat_map(|text| [compact(text.len() as u64), text.as_bytes().to_vec()].concat()).collect()
}

/// Encodes numbers as an argument of a call.
pub(crate) fn numbers(numbers: &[u16]) -> Vec<u8> {
    [compact(numbers.len() as u64), numbers.iter().flat_map(|number| number.to_le_bytes()).collect()].concat()
}

fn compact(number: u64) -> Vec<u8> {
    Compact(number).encode()
}

/// Reader of SCALE-encoded bytes.
struct Scale<'a>(&'a [u8]);

impl<'a> Scale<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken
    }

    fn compact(&mut self) -> u64 {
        Compact::<u64>::decode(&mut self.0).unwrap().0
    }

    fn row(&mut self) -> Row {
        let mut number = || u16::try_from(self.compact()).unwrap();
        let count = number();
        (0..count).map(|_| (number(), number())).collect()
    }
}

fn bytes_of(account: &str) -> Vec<u8> {
    account.parse::<Hotkey>().unwrap().as_bytes().to_vec()
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    format!("0x{}", hex::encode(bytes))
}

fn unhex(value: &Value) -> Vec<u8> {
    hex::decode(value.as_str().unwrap().trim_start_matches("0x")).unwrap()
}
