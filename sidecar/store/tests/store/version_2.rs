//! Pins the log entries and the snapshot of version 2, as this release writes them. Never change the files in
//! `samples`. Add a version instead.

use ed25519_dalek::{Signer as _, SigningKey};
use sidecar_store::access::{Observation, next};
use sidecar_store::charter::{Charter, CharterMember, Terms, Trust};
use sidecar_store::envelope::{Certificate, Envelope, first_sequence};
use sidecar_store::keyspace::{Keyspace, Operation, Put};
use sidecar_store::{Command, Maintenance, ReplicatedState, RestorePart};
use sidecar_util::MemberId;

const LOG: &[u8] = include_bytes!("../samples/log-2.bin");
const SNAPSHOT: &[u8] = include_bytes!("../samples/snapshot-2.bin");

/// Each command of version 2, and a write of a replica.
fn log() -> Vec<Command> {
    let [hotkey_key, process_key] = [1, 2].map(|seed| SigningKey::from_bytes(&[seed; 32]));
    let (hotkey, key) = (hotkey_key.verifying_key().to_bytes().into(), process_key.verifying_key().to_bytes());
    let member = MemberId { hotkey, replica: 1 };
    let mut observation = Observation { group: "a".into(), ..Observation::default() };
    observation.access.owners.push(hotkey);

    let members = vec![CharterMember { id: member, address: "a:1".into(), trust: Trust::Founder }];
    let terms = Terms { members, rules: "{}".into() };
    let signature = hotkey_key.sign(&Charter::statement("a", 1, &terms)).to_vec();
    let charter = Charter { group: "a".into(), serial: 1, terms, signer: hotkey, signature };

    let generation = (1 << 48) + 1;
    let signature = hotkey_key.sign(&Certificate::statement("a", generation, &key)).to_vec();
    let put = Operation::Put(Put { key: b"k".to_vec(), value: b"v".to_vec(), ..Put::default() });
    let part = |block| Command::RestorePart(RestorePart { id: 5, replace: true, revision_min: 100, block });
    let backup: Vec<Command> = Keyspace::default().snapshot().map(part).collect();

    let mut log = Vec::from_iter(next(None, &observation).map(Command::ReplaceAccess));
    log.push(Command::Upgrade);
    log.extend(backup.clone());
    log.extend([
        Command::RecordReplica { member, node_id: 7 },
        Command::ReplaceCharter(charter),
        Command::QueueRestart { node_id: 7, is_wanted: true },
        Command::Resize { bytes: 1 << 27 },
        Command::Certify(Certificate { hotkey, key, generation, signature }),
        Command::Envelope(Envelope::new("a", hotkey, &process_key, first_sequence(generation), vec![put.into()])),
        Command::Maintain(Maintenance { block: 9, retention_blocks: 10, members: [hotkey].into() }),
    ]);
    log.extend(backup.into_iter().take(1));
    log
}

#[test]
fn samples_have_their_content() {
    let mut replayed = ReplicatedState::default();
    let stored: Vec<Command> = postcard::from_bytes(LOG).unwrap();
    // The built-in rights in the first entry can change.
    assert_eq!(stored[1..], log()[1..]);
    for command in stored {
        replayed.apply(command);
    }
    let state = ReplicatedState::decode(SNAPSHOT).unwrap();
    assert_eq!(state, replayed);

    let charter = state.charter().unwrap();
    assert_eq!((state.version(), state.size_bytes(), state.lost_revisions()), (2, 1 << 27, 3..100));
    assert_eq!((state.node_of(charter.terms.members[0].id), state.restarts()), (Some(7), &[7][..]));
    assert_eq!(sidecar_store::proof::check(&state.keyspace().author(b"k").unwrap()), Ok(charter.signer));
}
