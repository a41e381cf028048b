//! A store with the work of its leader, and callers that sign their commands.
#![expect(clippy::unwrap_used, clippy::panic, reason = "clippy treats helpers of integration tests as production code")]

use std::collections::BTreeMap;

use ed25519_dalek::{Signer as _, SigningKey};
use sidecar_store::access::{Observation, ObservedNeuron, next};
use sidecar_store::envelope::{Certificate, Envelope};
use sidecar_store::keyspace::{self, Delete, KeyRange, KeyspaceError, Operation, Put, Range};
use sidecar_store::{Command, ReplicatedState, Reply, RestorePart};
use sidecar_util::{Hotkey, Tao, Uid};

pub(crate) const GROUP: &str = "test";
pub(crate) const OWN: u8 = 1;
pub(crate) const MINER: u8 = 2;
pub(crate) const OTHER: u8 = 3;
pub(crate) const NEW: u8 = 4;
pub(crate) const MIB: usize = 1 << 20;

pub(crate) fn key(seed: u8) -> SigningKey {
    SigningKey::from_bytes(&[seed; 32])
}

pub(crate) fn hotkey(seed: u8) -> Hotkey {
    key(seed).verifying_key().to_bytes().into()
}

pub(crate) fn certify(seed: u8, generation: u64) -> Command {
    let public = key(seed).verifying_key().to_bytes();
    let signature = key(seed).sign(&Certificate::statement(GROUP, generation, &public)).to_vec();
    Command::Certify(Certificate { hotkey: hotkey(seed), key: public, generation, signature })
}

pub(crate) fn put(key: &str, bytes: usize) -> keyspace::Command {
    Operation::Put(Put { key: key.into(), value: vec![0; bytes], ..Put::default() }).into()
}

pub(crate) fn delete(prefix: &str) -> keyspace::Command {
    Operation::Delete(Delete { range: KeyRange::prefix(prefix), prev_kv: false }).into()
}

pub(crate) fn grant(id: i64) -> keyspace::Command {
    keyspace::Command::GrantLease { id, ttl_s: 1 << 30 }
}

pub(crate) fn answer(seed: u8, name: &str) -> String {
    format!("miners/{}/{name}", hotkey(seed))
}

/// A store with its leader.
pub(crate) struct Store {
    pub(crate) state: ReplicatedState,
    pub(crate) seen: Observation,
    sequences: BTreeMap<u8, u64>,
}

impl Store {
    /// Creates a store of 8 MiB with one validator and two miners, all of which have large quotas.
    pub(crate) fn new() -> Self {
        let neuron = |seed: u8| ObservedNeuron {
            hotkey: hotkey(seed),
            uid: Uid(seed.into()),
            stake: Tao::default(),
            validator_permit: false,
        };
        let rules = r#"{"size_mib": 8, "retention_blocks": 10, "bindings": [{"to": "miner", "write": ["results/{uid}/"]}],
            "limits": [{"to": "miner", "kibibytes": 8192}, {"to": "validator", "kibibytes": 16384}]}"#;
        let seen = Observation {
            neurons: [OWN, MINER, OTHER].map(neuron).into(),
            members: [hotkey(OWN)].into(),
            access: serde_json::from_str(rules).unwrap(),
            group: GROUP.into(),
            ..Observation::default()
        };
        Self::of(ReplicatedState::newest(), seen)
    }

    pub(crate) fn of(state: ReplicatedState, seen: Observation) -> Self {
        let mut store = Self { state, seen, sequences: BTreeMap::new() };
        store.advance(1);
        store
    }

    /// Does what the leader does after a number of blocks.
    pub(crate) fn advance(&mut self, blocks: u64) {
        self.seen.block += blocks;
        if let Some(table) = next(self.state.access().map(|table| &**table), &self.seen) {
            self.state.apply(Command::ReplaceAccess(table));
        }
        if let Some(command) = self.state.next_maintenance(&self.seen) {
            self.state.apply(command);
        }
        assert_eq!(self.state.next_maintenance(&self.seen), None, "the leader must come to rest");
        self.check_snapshot();
    }

    pub(crate) fn check_snapshot(&mut self) {
        self.state.sweep(i64::MAX);
        assert!(ReplicatedState::decode(&self.state.encode()[..]).unwrap() == self.state);
    }

    pub(crate) fn run(&mut self, seed: u8, command: keyspace::Command) -> Result<i64, KeyspaceError> {
        if !self.sequences.contains_key(&seed) {
            self.state.apply(certify(seed, self.state.generation(hotkey(seed).into()) + 1));
        }
        let sequence = self.sequences.entry(seed).or_default();
        *sequence += 1;
        let envelope = Envelope::new(GROUP, hotkey(seed), &key(seed), *sequence, vec![command]);
        let reply = self.state.apply(Command::Envelope(envelope));
        self.state.sweep(i64::MAX);
        reply.keys()[0].clone().map(|reply| reply.revision)
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        let keys = self.state.keyspace().range(&Range::new(KeyRange::prefix([]))).unwrap().keys;
        keys.into_iter().map(|entry| String::from_utf8(entry.key).unwrap()).collect()
    }

    pub(crate) fn leases(&self) -> Vec<i64> {
        self.state.keyspace().leases().map(|(id, _)| id).collect()
    }

    /// Gives the UID of a hotkey to [`NEW`].
    pub(crate) fn replace(&mut self, seed: u8) {
        self.seen.neurons.iter_mut().find(|neuron| neuron.hotkey == hotkey(seed)).unwrap().hotkey = hotkey(NEW);
        self.advance(1);
    }

    pub(crate) fn backup(&self) -> Vec<Vec<u8>> {
        self.state.keyspace().snapshot().collect()
    }

    pub(crate) fn restore(&mut self, replace: bool, blocks: &[Vec<u8>]) -> Result<(), KeyspaceError> {
        blocks.iter().try_for_each(|block| {
            let part = RestorePart { id: 1, replace, revision_min: 0, block: block.clone() };
            match self.state.apply(Command::RestorePart(part)) {
                Reply::Keys(reply) => reply.map(drop),
                reply => panic!("{reply:?}"),
            }
        })
    }
}
