//! Envelopes: signed batches of commands. Every replica verifies them, so no member can write in another member's name.
//!
//! A hotkey signs only once per sidecar start, to certify a key that exists only in that process's memory. This key
//! signs the envelopes, so writes do not have to wait for a remote signer, or ask it to approve each message.
//!
//! Envelopes are numbered consecutively, and each takes effect only once, however often the log contains it. After a
//! restart, the new key replaces the old key, and envelopes from the old key that are still in flight have no effect.
//!
//! Each replica of a hotkey has its own key. The replica number is stored in the high bits of generations and envelope
//! numbers, so the signatures cover it, and proofs have the same form for all replicas.
//!
//! The signature covers digests of the keys and values, so that part of an envelope can be proven later (see
//! [`crate::proof`]).

use std::mem;
use std::sync::Arc;

use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sidecar_util::{Hotkey, MemberId};

use crate::budget::Budget;
use crate::keyspace::{self, KeyspaceError, Put};
use crate::proof::{Cached, Digest, Seal, Signer, Tree, WIDTH, sha256, shared, statement, value_digest};
use crate::state::encode;
use crate::{ReplicatedState, Reply};

/// Prefix of the text that a hotkey signs to certify a sidecar's signing key. The prefix makes the signature invalid
/// for any other purpose.
const CERTIFICATE: &str = "mycelium-store-key-v1:";

/// Bit offset of the replica number within certificate generations and envelope numbers. These numbers stay below 2^53,
/// so every JSON parser reads them exactly.
const REPLICA_SHIFT: u32 = 48;

/// Returns the sequence number of the first envelope that a signing key sends, given the generation of the key's
/// certificate.
pub fn first_sequence(generation: u64) -> u64 {
    (generation >> REPLICA_SHIFT << REPLICA_SHIFT) + 1
}

/// A hotkey's signed statement that a sidecar's temporary key may sign changes to the store on its behalf.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Hotkey of the sidecar.
    pub hotkey: Hotkey,
    /// Public ed25519 key.
    pub key: [u8; 32],
    /// Counter that must be higher than in all previous certificates of the hotkey. Otherwise, an old signing key could
    /// become valid again.
    pub generation: u64,
    /// Signature of [`Certificate::statement`] by the hotkey.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl Certificate {
    /// Returns the text that a hotkey signs to certify `key`.
    pub fn statement(group: &str, generation: u64, key: &[u8; 32]) -> Vec<u8> {
        format!("{CERTIFICATE}{group}:{generation}:{}", hex::encode(key)).into_bytes()
    }

    pub(crate) fn is_valid(&self, group: &str) -> bool {
        let Ok(signature) = <&[u8; 64]>::try_from(&*self.signature) else { return false };
        is_signed_by(&self.hotkey, &Self::statement(group, self.generation, &self.key), signature)
    }
}

/// Whether a hotkey has signed a message, with sr25519 or ed25519.
pub(crate) fn is_signed_by(hotkey: &Hotkey, message: &[u8], signature: &[u8; 64]) -> bool {
    let hotkey = hotkey.as_bytes();
    let is_sr25519 = || {
        let key = schnorrkel::PublicKey::from_bytes(hotkey).ok()?;
        let signature = schnorrkel::Signature::from_bytes(signature).ok()?;
        key.verify_simple(b"substrate", message, &signature).ok()
    };
    // The strict variant rejects weak keys, for which anybody can create signatures.
    let is_ed25519 = || VerifyingKey::from_bytes(hotkey).ok()?.verify_strict(message, &signature.into()).ok();
    is_sr25519().or_else(is_ed25519).is_some()
}

/// A numbered, signed batch of store commands from one caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The caller.
    pub hotkey: Hotkey,
    /// Sequence number among the envelopes signed with the same key. It starts at 1, with the replica number in the
    /// high bits.
    pub sequence: u64,
    /// What the caller wants to change. Each command takes effect or fails on its own.
    #[serde(deserialize_with = "keyspace::decode::steps")]
    pub commands: Vec<keyspace::Command>,
    #[serde(with = "serde_bytes")]
    signature: Vec<u8>,
}

impl Envelope {
    /// Signs commands for a group.
    pub fn new(
        group: &str,
        hotkey: Hotkey,
        key: &SigningKey,
        sequence: u64,
        mut commands: Vec<keyspace::Command>,
    ) -> Self {
        let (rest, values) = digest(&mut commands);
        let signature = key.sign(&statement(group, &hotkey.to_string(), sequence, &rest, &values.root())).to_vec();
        Self { hotkey, sequence, commands, signature }
    }

    /// Verifies the signature. Returns it with the digests that it covers.
    fn verify(&mut self, signer: &Signer) -> Result<(Signature, Digest, Tree), EnvelopeError> {
        let (rest, values) = digest(&mut self.commands);
        let signature = Signature::from_slice(&self.signature).map_err(|_| EnvelopeError::Signature)?;
        let key = signer.key().ok_or(EnvelopeError::UnknownKey)?;
        let message = statement(&signer.group, signer.address(), self.sequence, &rest, &values.root());
        // The certified key may belong to a later start of the sidecar.
        key.verify_strict(&message, &signature).map_err(|_| EnvelopeError::Signature)?;
        Ok((signature, rest, values))
    }
}

fn for_each_put(commands: &mut [keyspace::Command], visit: &mut impl FnMut(&mut Put)) {
    for command in commands {
        if let keyspace::Command::Execute(transaction) = command {
            transaction.for_each_put(visit);
        }
    }
}

/// Returns a digest of the commands that omits the keys and values of their puts, and a tree with the digests of those
/// keys and values.
fn digest(commands: &mut [keyspace::Command]) -> (Digest, Tree) {
    let mut taken = Vec::new();
    for_each_put(commands, &mut |put| taken.push((mem::take(&mut put.key), mem::take(&mut put.value))));
    let rest = sha256([&*encode(&&*commands)]);
    let values = taken.iter().map(|(key, value)| value_digest(key, value)).collect();
    let mut taken = taken.into_iter();
    for_each_put(commands, &mut |put| (put.key, put.value) = taken.next().unwrap_or_default());
    (rest, Tree::new(values))
}

/// A sidecar's certified signing key, and the number of the last envelope applied with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Writer {
    #[serde(with = "shared")]
    signer: Arc<Signer>,
    /// Number of the last envelope that took effect.
    sequence: u64,
}

impl Writer {
    pub(crate) fn certificate(&self) -> &Certificate {
        &self.signer.certificate
    }
}

/// The reason why an envelope (a signed batch of commands) or a certificate was rejected without any effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum EnvelopeError {
    #[error("the key of the sidecar is not certified, or another process with this hotkey has replaced the key")]
    UnknownKey,
    #[error("the signature is invalid")]
    Signature,
    #[error("the envelope has already taken effect, or a later one has")]
    Repeated,
    #[error("the envelope has the number {found}, and the next one is {next}: send the missing envelopes first")]
    Gap { found: u64, next: u64 },
    /// Some commands in the envelope would fail. This is never the result of a log entry, and is only returned to
    /// clients that have announced that they can split envelopes.
    #[error("the commands at the positions {positions:?} would fail: send each of them alone")]
    Mixed { positions: Vec<usize> },
}

impl ReplicatedState {
    /// Id of the group, if its callers must sign their commands.
    fn signed_group(&self) -> Option<&str> {
        self.access.as_ref()?.group.as_deref()
    }

    /// Whether commands without a signature can change keys.
    pub(crate) fn accepts_unsigned(&self) -> bool {
        self.signed_group().is_none()
    }

    /// Returns the generation number that the next certificate of a member or client must exceed.
    pub fn generation(&self, member: MemberId) -> u64 {
        match (self.writer(member), member.replica) {
            (Some(writer), _) => writer.certificate().generation,
            // The hotkey's certificate may have been removed, and may have had the highest generation of all removed
            // ones.
            (None, 0) => self.v2.as_ref().map_or(0, |v2| v2.removed_generation),
            (None, replica) => u64::from(replica) << REPLICA_SHIFT,
        }
    }

    /// Returns the member (hotkey and replica) that sent a certificate or envelope. `number` is the generation or
    /// sequence number, whose high bits contain the replica.
    fn sender(&self, hotkey: Hotkey, number: u64) -> MemberId {
        let replica = if self.version() < 2 { 0 } else { u8::try_from(number >> REPLICA_SHIFT).unwrap_or(u8::MAX) };
        MemberId { hotkey, replica }
    }

    fn writer(&self, member: MemberId) -> Option<&Writer> {
        match member.replica {
            0 => self.writers.get(&member.hotkey),
            _ => self.v2.as_ref()?.replica_writers.get(&member),
        }
    }

    fn set_writer(&mut self, member: MemberId, writer: Writer) {
        match &mut self.v2 {
            Some(v2) if member.replica > 0 => v2.replica_writers.insert(member, writer),
            _ => self.writers.insert(member.hotkey, writer),
        };
    }

    /// Returns the certified key that must have signed an envelope.
    fn writer_of(&self, envelope: &Envelope) -> Result<&Writer, EnvelopeError> {
        let known = self.writer(self.sender(envelope.hotkey, envelope.sequence));
        known.filter(|writer| Some(&*writer.signer.group) == self.signed_group()).ok_or(EnvelopeError::UnknownKey)
    }

    /// Refuses an envelope that skips a number. Members check this before they propose the envelope of a client. `apply` does not,
    /// because existing logs can contain gaps.
    pub fn check_gap(&self, envelope: &Envelope) -> Result<(), EnvelopeError> {
        let writer = self.writer(self.sender(envelope.hotkey, envelope.sequence));
        let next = writer.map_or(0, |writer| writer.sequence).saturating_add(1);
        if envelope.sequence > next { Err(EnvelopeError::Gap { found: envelope.sequence, next }) } else { Ok(()) }
    }

    /// Checks an envelope's signature and sequence number before it enters the log, as `apply` would at this moment.
    pub fn check_envelope(&self, envelope: &mut Envelope) -> Result<(), EnvelopeError> {
        let writer = self.writer_of(envelope)?;
        envelope.verify(&writer.signer)?;
        if envelope.sequence <= writer.sequence { Err(EnvelopeError::Repeated) } else { self.check_gap(envelope) }
    }

    /// Checks signature and generation of a certificate. Returns the id of the group.
    pub fn check_certificate(&self, certificate: &Certificate) -> Result<&str, EnvelopeError> {
        let group = self.signed_group().ok_or(EnvelopeError::UnknownKey)?;
        if !certificate.is_valid(group) {
            return Err(EnvelopeError::Signature);
        }
        let sender = self.sender(certificate.hotkey, certificate.generation);
        // Only members have replicas, so a client cannot enlarge the table.
        if sender.replica > 0 && self.node_of(sender).is_none() {
            return Err(EnvelopeError::UnknownKey);
        }
        if certificate.generation <= self.generation(sender) {
            return Err(EnvelopeError::Repeated);
        }
        Ok(group)
    }

    pub(crate) fn certify(&mut self, certificate: Certificate) -> Result<(), EnvelopeError> {
        let group = self.check_certificate(&certificate)?.to_owned();
        let sender = self.sender(certificate.hotkey, certificate.generation);
        let signer = Arc::new(Signer::new(group, certificate));
        self.set_writer(sender, Writer { signer, sequence: u64::from(sender.replica) << REPLICA_SHIFT });
        Ok(())
    }

    pub(crate) fn open(&mut self, mut envelope: Envelope) -> Reply {
        let signer = match self.check(&mut envelope) {
            Ok(signer) => signer,
            Err(error) => return Reply::Envelope(Err(error)),
        };
        let commands = envelope.commands.into_iter();
        let mut budget = Budget::default();
        Reply::Envelope(Ok(commands.map(|command| budget.execute(self, Some(signer.address()), command)).collect()))
    }

    /// Verifies an envelope's signature and sequence number, records the number as used, and attaches a proof of
    /// authorship to each put. Returns the envelope's signer.
    fn check(&mut self, envelope: &mut Envelope) -> Result<Arc<Signer>, EnvelopeError> {
        let writer = self.writer_of(envelope)?;
        let signer = writer.signer.clone();
        let (signature, rest, values) = envelope.verify(&signer)?;
        if envelope.sequence <= writer.sequence {
            return Err(EnvelopeError::Repeated);
        }
        let sender = self.sender(envelope.hotkey, envelope.sequence);
        self.set_writer(sender, Writer { signer: signer.clone(), sequence: envelope.sequence });
        let verified = Cached(values.root().into());
        let signature = signature.to_bytes();
        let seal = Seal { signer: signer.clone(), sequence: envelope.sequence, rest, signature, verified };
        let steps = values.into_steps(seal, &self.keyspace.proofs);
        let mut proofs = steps.iter().flat_map(|step| std::iter::repeat_n(step, WIDTH));
        for_each_put(&mut envelope.commands, &mut |put| put.proof = proofs.next().cloned());
        Ok(signer)
    }

    /// Executes a caller's command, if the caller has permission at this moment.
    pub(crate) fn request(
        &mut self,
        caller: &str,
        command: keyspace::Command,
    ) -> Result<keyspace::Reply, KeyspaceError> {
        let author = self.author(caller, &command)?;
        self.execute_in_share(author, command)
    }

    /// Checks a caller's command before it enters the log, as `apply` would at this moment.
    pub fn check_request(&self, caller: &str, command: &keyspace::Command) -> Result<(), KeyspaceError> {
        self.check_in_share(self.author(caller, command)?, command).map(drop)
    }

    /// Returns the positions of the commands in an envelope that are expected to fail. Each command is checked against
    /// the current keys, with the quota that remains after the earlier commands. A command that depends on an earlier
    /// one can therefore be reported here, and still succeed later.
    pub fn failing_commands(&self, caller: &str, commands: &[keyspace::Command]) -> Vec<usize> {
        let (mut used, mut failing) = (keyspace::Usage::default(), Vec::new());
        for (position, command) in commands.iter().enumerate() {
            let with_rest = |author: keyspace::Author<'_>| {
                self.check_in_share(keyspace::Author { quota: author.quota.saturating_sub(used), ..author }, command)
            };
            match self.author(caller, command).and_then(with_rest) {
                Ok(growth) => used += growth,
                Err(_) => failing.push(position),
            }
        }
        failing
    }

    /// Returns the caller with its quota, after checking its permissions and the store's free space.
    fn author<'a>(&self, caller: &'a str, command: &keyspace::Command) -> Result<keyspace::Author<'a>, KeyspaceError> {
        let uses = command.uses();
        self.judge(caller, &uses).map_err(|_| KeyspaceError::PermissionDenied)?;
        self.check_space(command)?;
        Ok(keyspace::Author { name: caller, quota: self.quota(caller, &uses) })
    }
}

#[cfg(test)]
mod tests {
    use sidecar_util::proof::AuthorBody;

    use super::*;
    use crate::Command;
    use crate::access::{Observation, next};
    use crate::keyspace::{Delete, KeyRange, Operation, Put, Range};
    use crate::proof::{ProofError, check};

    const GROUP: &str = "test";

    fn key(seed: u8) -> SigningKey {
        SigningKey::from_bytes(&[seed; 32])
    }

    fn hotkey() -> Hotkey {
        key(1).verifying_key().to_bytes().into()
    }

    fn certificate(group: &str, generation: u64, seed: u8) -> Certificate {
        let public = key(seed).verifying_key().to_bytes();
        let signature = key(1).sign(&Certificate::statement(group, generation, &public)).to_vec();
        Certificate { hotkey: hotkey(), key: public, generation, signature }
    }

    fn envelope(group: &str, seed: u8, sequence: u64, value: &str) -> Envelope {
        let put = Put { key: b"a".to_vec(), value: value.into(), ..Put::default() };
        let commands = vec![Operation::Put(put).into(), keyspace::Command::RevokeLease { id: 7 }];
        Envelope::new(group, hotkey(), &key(seed), sequence, commands)
    }

    fn state() -> ReplicatedState {
        let mut observation = Observation { group: GROUP.into(), ..Observation::default() };
        observation.access.owners.push(hotkey());
        let mut state = ReplicatedState::default();
        state.apply(Command::ReplaceAccess(next(None, &observation).unwrap()));
        state
    }

    fn value(state: &ReplicatedState) -> String {
        let found = state.keyspace().range(&Range::new(KeyRange::new("a", []))).unwrap().keys;
        found.first().map_or_else(String::new, |key| String::from_utf8(key.value.clone()).unwrap())
    }

    #[test]
    fn envelope_takes_effect_once_and_only_with_the_current_key() {
        let mut state = state();
        let certify = |state: &mut ReplicatedState, certificate| match state.apply(Command::Certify(certificate)) {
            Reply::Envelope(result) => result.map(drop),
            reply => panic!("{reply:?}"),
        };
        let open = |state: &mut ReplicatedState, envelope| match state.apply(Command::Envelope(envelope)) {
            Reply::Envelope(result) => result,
            reply => panic!("{reply:?}"),
        };
        assert_eq!(open(&mut state, envelope(GROUP, 2, 1, "1")), Err(EnvelopeError::UnknownKey));
        assert_eq!(certify(&mut state, certificate("other", 1, 2)), Err(EnvelopeError::Signature));
        assert_eq!(certify(&mut state, certificate(GROUP, 1, 2)), Ok(()));
        let replies = open(&mut state, envelope(GROUP, 2, 1, "1")).unwrap();
        assert!(replies[0].is_ok() && replies[1] == Err(KeyspaceError::LeaseNotFound), "{replies:?}");
        assert_eq!(open(&mut state, envelope(GROUP, 2, 1, "1")), Err(EnvelopeError::Repeated));
        assert!(open(&mut state, envelope(GROUP, 2, 5, "5")).is_ok(), "envelopes between them were lost");
        assert_eq!(open(&mut state, envelope(GROUP, 2, 4, "4")), Err(EnvelopeError::Repeated));
        let changed = Envelope { sequence: 6, ..envelope(GROUP, 2, 7, "7") };
        assert_eq!(open(&mut state, changed), Err(EnvelopeError::Signature));
        assert_eq!(open(&mut state, envelope("other", 2, 8, "8")), Err(EnvelopeError::Signature));
        assert_eq!(value(&state), "5");
        let mut state = ReplicatedState::decode(&state.encode()[..]).unwrap();
        assert_eq!(certify(&mut state, certificate(GROUP, 2, 3)), Ok(()), "the sidecar has restarted");
        assert_eq!(open(&mut state, envelope(GROUP, 2, 9, "9")), Err(EnvelopeError::Signature));
        assert!(open(&mut state, envelope(GROUP, 3, 1, "new")).is_ok());
        assert_eq!(certify(&mut state, certificate(GROUP, 1, 2)), Err(EnvelopeError::Repeated), "an old certificate");
        assert_eq!(value(&state), "new");
        // The proof of an envelope with one value has no path, so only the signature can reject another value.
        let (key, step) = state.keyspace.proven().next().unwrap();
        assert_eq!([b"new", b"old"].map(|value| step.author(&key, value)), [Some(hotkey()), None]);
    }

    #[test]
    fn current_values_have_proofs_that_nobody_can_use_for_others() {
        let mut state = state();
        state.apply(Command::Certify(certificate(GROUP, 1, 2)));
        let put =
            |name: usize, value: &str| Put { key: name.to_string().into(), value: value.into(), ..Put::default() };
        // Returns the state as another member gets it in a snapshot.
        let mut write = |sequence, puts: Vec<Put>| {
            let commands = puts.into_iter().map(|put| Operation::Put(put).into()).collect();
            let reply = state.apply(Command::Envelope(Envelope::new(GROUP, hotkey(), &key(2), sequence, commands)));
            assert!(reply.keys().iter().all(Result::is_ok) && !reply.keys().is_empty(), "{reply:?}");
            let copy = ReplicatedState::decode(&state.encode()[..]).unwrap();
            assert_eq!(copy, state);
            copy
        };
        let author =
            |state: &ReplicatedState, name: usize| state.keyspace().author(name.to_string().as_bytes()).unwrap();
        let first = write(1, (0..70).map(|name| put(name, &format!("value of {name}"))).collect());
        for name in 0..70 {
            let body = author(&first, name);
            assert_eq!(check(&body), Ok(hotkey()));
            assert_eq!(body.proof.as_ref().unwrap().path.len(), 4);
            let other = author(&first, (name + 1) % 70);
            assert_eq!(check(&AuthorBody { key: other.key, ..body.clone() }), Err(ProofError::OtherValue));
            assert_eq!(check(&AuthorBody { value: "bmV3".into(), ..body }), Err(ProofError::OtherValue));
        }
        // Whoever writes a backup can attach a valid proof to another value.
        let (name, step) = first.keyspace.proven().next().unwrap();
        for (value, author) in [("forged", None), ("value of 0", Some(hotkey())), ("forged", None)] {
            assert_eq!(step.author(&name, value.as_bytes()), author);
        }
        let second = write(2, (1..70).map(|name| put(name, "second")).collect());
        let [before, after] = [&first, &second].map(|state| state.keyspace.proofs.bytes());
        assert!(before < after && after < before * 5 / 4, "an old value keeps only its own path: {before}, {after}");
        let third = write(3, vec![Put { ignore_value: true, ..put(1, "") }]);
        assert_eq!(author(&second, 1).proof, author(&third, 1).proof, "the value stays");
        let delete = Delete { range: KeyRange::prefix([]), prev_kv: false };
        let commands = vec![Operation::Delete(delete).into()];
        state.apply(Command::Envelope(Envelope::new(GROUP, hotkey(), &key(2), 4, commands)));
        assert_eq!(state.keyspace.proofs.bytes(), 0);
    }

    #[test]
    fn unsigned_changes_of_keys_are_refused_in_a_group() {
        let mut state = state();
        let put = || keyspace::Command::from(Operation::Put(Put { key: b"a".to_vec(), ..Put::default() }));
        let denied = Reply::Keys(Err(KeyspaceError::PermissionDenied));
        assert_eq!(state.apply(Command::Keys(put())), denied);
        assert_eq!(state.apply(Command::Request { caller: hotkey().to_string(), command: put() }), denied);
        assert!(matches!(state.apply(Command::Keys(keyspace::Command::Compact { revision: 1 })), Reply::Keys(Ok(_))));
    }
}
