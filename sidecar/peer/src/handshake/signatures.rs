//! Signature verification, with batching for sr25519.
//!
//! A single verification is a double scalar multiplication, whose cost cannot be reduced much. Under load, however,
//! requests queue up, and a batch of sr25519 signatures costs about half as much per signature. Signatures therefore go
//! through worker tasks. A worker takes all signatures in its queue, up to [`BATCH_MAX`], and never waits for more, so
//! a single signature is verified immediately. If a batch contains an invalid signature, the worker verifies each
//! signature separately, which takes three times as long. Signatures from unknown clients are therefore never batched
//! ([`SignedMessage::may_batch`]).

use std::collections::HashMap;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use ed25519_dalek::VerifyingKey;
use schnorrkel::context::SigningContext;
use schnorrkel::{PublicKey, Signature, signing_context, verify_batch};
use sidecar_util::Hotkey;
use tokio::sync::{mpsc, oneshot};

use super::CryptoType;
use crate::sync::Mutex;

/// Maximum number of signatures in a batch. Larger batches save almost nothing and take longer.
pub const BATCH_MAX: usize = 64;

/// Minimum number of signatures in a batch. Fewer signatures are cheaper to verify one by one.
const BATCH_MIN: usize = 4;

/// Capacity of a worker's queue. Callers wait while the queue is full.
const QUEUE_MAX: usize = 1024;

/// Maximum number of cached public keys: several times the number of neurons in a subnet, 192 bytes per key.
const KEYS_MAX: usize = 16 * 1024;

/// Signing context of Substrate.
static CONTEXT: LazyLock<SigningContext> = LazyLock::new(|| signing_context(b"substrate"));

/// A message with its signature, not verified yet.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the names of the other fields are clear")]
pub struct SignedMessage {
    pub hotkey: Hotkey,
    pub crypto: CryptoType,
    pub message: Vec<u8>,
    pub signature: [u8; 64],
    /// Whether a signature of `<Bytes>message</Bytes>` is valid too. Wallets sign any text in this form, so only schemes
    /// whose clients need it may accept it.
    pub accept_wrapped: bool,
    /// Whether the signature is probably valid, so that it can be verified together with others.
    pub may_batch: bool,
}

impl SignedMessage {
    /// Creates a message with an sr25519 signature that must cover exactly this message.
    pub fn new(hotkey: &Hotkey, message: Vec<u8>, signature: &[u8; 64]) -> Self {
        let (crypto, accept_wrapped) = (CryptoType::Sr25519, false);
        Self { hotkey: *hotkey, crypto, message, signature: *signature, accept_wrapped, may_batch: true }
    }

    /// Verifies the signature with each algorithm, for texts that do not name the algorithm of their hotkey.
    pub fn is_valid_in_any_algorithm(&self) -> bool {
        [CryptoType::Sr25519, CryptoType::Ed25519].into_iter().any(|crypto| Self { crypto, ..self.clone() }.is_valid())
    }

    /// Verifies the signature.
    pub fn is_valid(&self) -> bool {
        Prepared::new(&PublicKeys::new(), self.clone()).is_some_and(|prepared| prepared.is_valid())
    }
}

/// A [`SignedMessage`] with decoded key and signature.
#[derive(Debug, Clone)]
struct Prepared {
    signer: Signer,
    message: Vec<u8>,
    accept_wrapped: bool,
    may_batch: bool,
}

#[derive(Debug, Clone)]
enum Signer {
    Sr25519(PublicKey, Signature),
    Ed25519(VerifyingKey, ed25519_dalek::Signature),
}

impl Prepared {
    /// Returns `None` if the hotkey or the signature is malformed.
    fn new(keys: &PublicKeys, message: SignedMessage) -> Option<Self> {
        let SignedMessage { hotkey, crypto, message, signature, accept_wrapped, may_batch } = message;
        let signer = match crypto {
            CryptoType::Sr25519 => Signer::Sr25519(keys.get(&hotkey)?, Signature::from_bytes(&signature).ok()?),
            CryptoType::Ed25519 => Signer::Ed25519(VerifyingKey::from_bytes(hotkey.as_bytes()).ok()?, signature.into()),
        };
        Some(Self { signer, message, accept_wrapped, may_batch })
    }

    fn is_valid(&self) -> bool {
        self.covers(&self.message)
            || self.accept_wrapped && self.covers(&[b"<Bytes>", self.message.as_slice(), b"</Bytes>"].concat())
    }

    fn covers(&self, message: &[u8]) -> bool {
        match &self.signer {
            Signer::Sr25519(key, signature) => key.verify(CONTEXT.bytes(message), signature).is_ok(),
            // The strict variant rejects weak keys, for which anybody can create signatures.
            Signer::Ed25519(key, signature) => key.verify_strict(message, signature).is_ok(),
        }
    }
}

/// Verifies all messages and returns the results in the same order.
fn verify_all(messages: &[Prepared]) -> Vec<bool> {
    let in_batch = |message: &Prepared| message.may_batch && matches!(message.signer, Signer::Sr25519(..));
    let is_valid_batch = is_valid_batch(messages);
    messages.iter().map(|message| is_valid_batch && in_batch(message) || message.is_valid()).collect()
}

/// Whether there are enough sr25519 signatures for a batch, and all of them are valid.
fn is_valid_batch(messages: &[Prepared]) -> bool {
    let mut sorted: Vec<(&[u8], PublicKey, Signature)> = messages
        .iter()
        .filter_map(|message| match message.signer {
            Signer::Sr25519(key, signature) if message.may_batch => Some((message.message.as_slice(), key, signature)),
            _ => None,
        })
        .collect();
    if sorted.len() < BATCH_MIN {
        return false;
    }
    // Consecutive signatures by the same key save one multiplication each.
    sorted.sort_unstable_by_key(|(_, key, _)| key.to_bytes());
    let transcripts = sorted.iter().map(|(message, ..)| CONTEXT.bytes(message));
    let signatures: Vec<Signature> = sorted.iter().map(|(.., signature)| *signature).collect();
    let keys: Vec<PublicKey> = sorted.iter().map(|(_, key, _)| *key).collect();
    verify_batch(transcripts, &signatures, &keys, true).is_ok()
}

/// Cache of decompressed sr25519 keys. Decompressing a key takes longer than hashing the message.
#[derive(Debug, Default)]
struct PublicKeys {
    cache: Mutex<HashMap<Hotkey, PublicKey>>,
}

impl PublicKeys {
    fn new() -> Self {
        Self::default()
    }

    /// Returns the public key of a hotkey, or `None` if the bytes are not a point on the curve.
    fn get(&self, hotkey: &Hotkey) -> Option<PublicKey> {
        if let Some(key) = self.cache.lock().get(hotkey) {
            return Some(*key);
        }
        let key = PublicKey::from_bytes(hotkey.as_bytes()).ok()?;
        let mut cache = self.cache.lock();
        if cache.len() >= KEYS_MAX {
            // Callers pass registered neurons only, so a full cache is not expected. Its keys can be computed again.
            cache.clear();
        }
        cache.insert(*hotkey, key);
        Some(key)
    }
}

/// Verifies signatures in worker tasks, in batches under load.
#[derive(Debug)]
pub struct Signatures {
    keys: PublicKeys,
    workers: Vec<mpsc::Sender<Job>>,
    next: AtomicUsize,
}

/// A message to verify, and the channel for the result.
type Job = (Prepared, oneshot::Sender<bool>);

impl Signatures {
    /// Starts the worker tasks. They end when this value is dropped. More workers than cores have no benefit.
    ///
    /// # Panics
    /// If the caller is not in a tokio runtime.
    pub fn spawn(workers: usize) -> Self {
        let workers = (0..workers.max(1)).map(|_| {
            let (tx, rx) = mpsc::channel(QUEUE_MAX);
            tokio::spawn(work(rx));
            tx
        });
        Self { keys: PublicKeys::new(), workers: workers.collect(), next: AtomicUsize::new(0) }
    }

    /// Checks whether the hotkey signed the message.
    ///
    /// # Cancel safety
    /// Dropping the future is safe. The worker still verifies the signature and discards the result.
    pub async fn verify(&self, signed: SignedMessage) -> bool {
        let Some(signed) = Prepared::new(&self.keys, signed) else { return false };
        let worker = &self.workers[self.next.fetch_add(1, Ordering::Relaxed) % self.workers.len()];
        let (tx, rx) = oneshot::channel();
        match worker.send((signed, tx)).await {
            Ok(()) => rx.await.unwrap_or(false),
            // The runtime is shutting down and has stopped the worker.
            Err(mpsc::error::SendError((signed, _))) => signed.is_valid(),
        }
    }
}

async fn work(mut queue: mpsc::Receiver<Job>) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let (messages, callers): (Vec<Prepared>, Vec<oneshot::Sender<bool>>) = batch.drain(..).unzip();
        for (caller, valid) in callers.into_iter().zip(verify_all(&messages)) {
            // Sending fails if the caller was cancelled.
            let _ = caller.send(valid);
        }
        // Let the callers continue before the next batch occupies the core.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::{Signer as _, SigningKey};

    use super::*;
    use crate::handshake::tests::key;

    /// A message of the key `id` with a signature of `content`.
    fn signed(id: u8, message: &[u8], content: &[u8]) -> SignedMessage {
        let pair = key(id);
        SignedMessage::new(&pair.hotkey(), message.to_vec(), &pair.sign(content))
    }

    fn ed25519(id: u8, message: &[u8], content: &[u8]) -> SignedMessage {
        let pair = SigningKey::from_bytes(&[id; 32]);
        let (hotkey, signature) = (pair.verifying_key().to_bytes().into(), pair.sign(content).to_bytes());
        SignedMessage { crypto: CryptoType::Ed25519, ..SignedMessage::new(&hotkey, message.to_vec(), &signature) }
    }

    fn prepared(signed: &SignedMessage) -> Prepared {
        Prepared::new(&PublicKeys::new(), signed.clone()).unwrap()
    }

    #[test]
    fn invalid_signatures_in_a_batch_are_found() {
        let messages: Vec<Prepared> = (0..BATCH_MAX)
            .map(|i| {
                let message = format!("message {i}");
                let content = if i % 13 == 5 { "another" } else { &message };
                let sign = if i % 5 == 1 { ed25519 } else { signed };
                prepared(&sign(u8::try_from(i % 7).unwrap(), message.as_bytes(), content.as_bytes()))
            })
            .collect();
        let expected: Vec<bool> = (0..BATCH_MAX).map(|i| i % 13 != 5).collect();
        assert_eq!(verify_all(&messages), expected);
        let valid: Vec<Prepared> =
            messages.into_iter().zip(&expected).filter(|(_, valid)| **valid).map(|(signed, _)| signed).collect();
        assert!(is_valid_batch(&valid), "the batch equation holds");
        assert_eq!(verify_all(&valid), vec![true; valid.len()]);
    }

    #[test]
    fn forged_signatures_of_unknown_clients_do_not_break_a_batch() {
        let known = (0..8).map(|id| signed(id, b"m", b"m"));
        let unknown = (8..16).map(|id| SignedMessage { may_batch: false, ..signed(id, b"m", b"forged") });
        let messages: Vec<Prepared> = known.chain(unknown).map(|message| prepared(&message)).collect();
        assert!(is_valid_batch(&messages));
        assert_eq!(verify_all(&messages), [[true; 8], [false; 8]].concat());
    }

    #[test]
    fn signature_of_a_wrapped_message_is_valid_only_on_request() {
        let strict = signed(1, b"message", b"<Bytes>message</Bytes>");
        let wrapped = SignedMessage { accept_wrapped: true, ..strict.clone() };
        assert!(wrapped.is_valid() && !strict.is_valid());
        let one = |id| signed(id, b"m", b"m");
        let messages: Vec<Prepared> = [wrapped, one(2), one(3), one(4), strict, one(5)].iter().map(prepared).collect();
        assert_eq!(verify_all(&messages), [true, true, true, true, false, true]);
    }

    #[test]
    fn signature_is_valid_for_its_own_key_and_algorithm_only() {
        let (one, other) = (signed(1, b"m", b"m"), signed(2, b"m", b"m"));
        assert!(one.is_valid() && ed25519(1, b"m", b"m").is_valid());
        assert!(one.is_valid_in_any_algorithm() && ed25519(1, b"m", b"m").is_valid_in_any_algorithm());
        assert!(!ed25519(1, b"m", b"another").is_valid_in_any_algorithm());
        assert!(!SignedMessage { hotkey: other.hotkey, ..one.clone() }.is_valid());
        assert!(!SignedMessage { crypto: CryptoType::Ed25519, ..one }.is_valid());
        assert!(!SignedMessage { crypto: CryptoType::Sr25519, ..ed25519(1, b"m", b"m") }.is_valid());
    }

    #[test]
    fn malformed_and_weak_keys_and_signatures_are_rejected() {
        let valid = signed(1, b"", b"");
        for crypto in [CryptoType::Sr25519, CryptoType::Ed25519] {
            for hotkey in [[0xff; 32], [0; 32], std::array::from_fn(|i| u8::from(i == 0))] {
                for signature in [valid.signature, [0; 64], [0xff; 64]] {
                    let signed = SignedMessage { hotkey: hotkey.into(), crypto, signature, ..valid.clone() };
                    assert!(!signed.is_valid(), "{signed:?}");
                }
            }
        }
    }

    #[tokio::test]
    async fn each_caller_receives_the_result_of_its_own_signature() {
        let signatures = Signatures::spawn(2);
        let calls = (0..300_u16).map(|i| {
            let message = i.to_string();
            let content = if i % 10 == 0 { "another".to_owned() } else { message.clone() };
            signatures.verify(signed(1, message.as_bytes(), content.as_bytes()))
        });
        let results = futures::future::join_all(calls).await;
        for (i, valid) in results.into_iter().enumerate() {
            assert_eq!(valid, i % 10 != 0, "{i}");
        }
    }
}
