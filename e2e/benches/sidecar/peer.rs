//! CPU cost of verifying signed requests and validators, without HTTP.
//!
//! Everything runs on one thread, so all rates are per core. One receiver verifies the requests of 64 clients, as in a
//! server with one worker. Each verification is complete: read the headers, hash a body of 1 KiB, check the request
//! nonce, verify the signature, store the nonce. `single_*` has only one client.
use std::cell::Cell;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use e2e::bench::{Baseline, Good, Measured, median};
use futures::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue};
use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;
use rand::SeedableRng;
use rand::rngs::StdRng;
use schnorrkel::{ExpansionMode, Keypair, MiniSecretKey};
use sidecar_peer::handshake::btauth::{self, NonceClock};
use sidecar_peer::handshake::nonce::fiber_nonce;
use sidecar_peer::handshake::receiver::{Claim, Receiver, ReceiverRules};
use sidecar_peer::handshake::{Request, Scheme, Sign, SignError, UnixTime, body_hash, plain};
use sidecar_peer::{Facts, FactsError, StakeFacts, Verifier, VerifyRules};
use sidecar_util::{Alpha, BlockHash, Hotkey, Metagraph, NetUid, Neuron, Score, Tao, Uid};

const REQUESTS: usize = 20_000;
const CLIENTS: usize = 64;
const VALIDATORS: usize = 64;
const TURNS: usize = 5;

struct Key(Keypair);

#[async_trait]
impl Sign for Key {
    fn hotkey(&self) -> Hotkey {
        self.0.public.to_bytes().into()
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        Ok(self.0.sign_simple(b"substrate", message).to_bytes())
    }
}

fn key(id: u8) -> Key {
    Key(MiniSecretKey::from_bytes(&[id; 32]).unwrap().expand_to_keypair(ExpansionMode::Ed25519))
}

/// Results of [`verification`].
pub(crate) const NAMES: [&str; 5] = [
    "signed_request_verify_per_s",
    "signed_request_verify_ratio",
    "plain_request_verify_per_s",
    "single_request_verify_per_s",
    "verify_cached_us",
];

pub(crate) fn verification() -> anyhow::Result<Vec<Measured>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let [signed, ratio, plain, single, cached] = NAMES;
    let figure = |name, unit, ours, bar| Measured { name, unit, ours, baseline: None, bar };
    runtime.block_on(async {
        // The rate depends on the processor, so the limit is on a ratio. Its sides take turns, because a machine can become slower.
        let (mut rates, mut signatures) = (Vec::new(), Vec::new());
        for _ in 0..TURNS {
            rates.push(requests_per_s(Scheme::Btauth, CLIENTS).await);
            signatures.push(signature_us());
        }
        let rate = median(rates);
        let baseline = Some(Baseline::new("schnorrkel, only the signature", median(signatures)));
        Ok(vec![
            figure(signed, "1/s", rate, None),
            Measured { name: ratio, unit: "us", ours: 1e6 / rate, baseline, bar: Some((Good::Below, 1.0)) },
            figure(plain, "1/s", requests_per_s(Scheme::Plain, CLIENTS).await, None),
            figure(single, "1/s", requests_per_s(Scheme::Btauth, 1).await, None),
            figure(cached, "us", verify_cached_us().await, Some((Good::Below, 20.0))),
        ])
    })
}

/// CPU time of this thread in seconds. Other programs on the machine do not affect it.
#[expect(clippy::cast_precision_loss, reason = "nanoseconds of a short bench")]
fn cpu_s() -> f64 {
    Schedstat::from_file("/proc/thread-self/schedstat").unwrap().sum_exec_runtime as f64 / 1e9
}

#[expect(clippy::cast_precision_loss, reason = "counts are small")]
async fn requests_per_s(scheme: Scheme, clients: usize) -> f64 {
    let (own, body, now) = (key(200).hotkey(), vec![b'x'; 1024], UnixTime::now());
    let keys: Vec<Key> = (0..VALIDATORS).map(|id| key(u8::try_from(id).unwrap())).collect();
    let (mut random, nonces) = (StdRng::seed_from_u64(1), NonceClock::default());
    let hash = body_hash(&body);
    let request = Request { method: "POST", target: "/v1/chat", body_hash: Some(&hash) };
    let requests: Vec<HeaderMap> = (0..REQUESTS)
        .map(|i| {
            let sender = &keys[i % VALIDATORS];
            let headers = match scheme {
                Scheme::Btauth => btauth::headers(sender, &own, request, nonces.next(now)).now_or_never(),
                _ => plain::headers(sender, &own, &fiber_nonce(now, &mut random), Some(&body)).now_or_never(),
            };
            let headers = headers.expect("the key is in this process").expect("the key is in this process");
            let pair = |(name, value): &(&'static str, String)| {
                (name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap())
            };
            headers.iter().map(pair).collect()
        })
        .collect();
    let receiver = Receiver::spawn(&own, ReceiverRules::default(), 1, now.minus(Duration::from_secs(1)));
    let next = Cell::new(0);
    let client = async || {
        while let Some(headers) = requests.get(next.replace(next.get() + 1)) {
            let claim = Claim::read(headers).unwrap();
            let hash = body_hash(&body);
            let request = Request { body_hash: Some(&hash), ..request };
            receiver.prove(&claim, request, now).await.unwrap();
        }
    };
    let start = cpu_s();
    futures::future::join_all((0..clients).map(|_| client())).await;
    REQUESTS as f64 / (cpu_s() - start)
}

/// CPU time to verify one signature without a batch, in microseconds.
fn signature_us() -> f64 {
    let (key, message, rounds) = (key(0).0, [b'x'; 200], 20_000_u32);
    let signature = key.sign_simple(b"substrate", &message);
    let start = cpu_s();
    for _ in 0..rounds {
        key.verify_simple(b"substrate", black_box(&message), &signature).unwrap();
    }
    (cpu_s() - start) * 1e6 / f64::from(rounds)
}

/// Chain data that is always fresh.
struct Held(Facts);

#[async_trait]
impl StakeFacts for Held {
    fn held(&self) -> Option<Facts> {
        Some(self.0.clone())
    }

    async fn fresh(&self) -> Result<Arc<Metagraph>, FactsError> {
        Ok(self.0.metagraph.clone())
    }
}

async fn verify_cached_us() -> f64 {
    let hotkeys: Vec<Hotkey> = (0..=255).map(|id| [id; 32].into()).collect();
    let neuron = |(uid, hotkey): (u16, &Hotkey)| Neuron {
        uid: Uid(uid),
        hotkey: *hotkey,
        coldkey: [0; 32].into(),
        active: true,
        validator_permit: true,
        total_stake: Tao::from_rao(1_000),
        alpha_stake: Alpha::ZERO,
        tao_stake: Tao::ZERO,
        incentive: Score(0),
        consensus: Score(0),
        dividends: Score(0),
        vtrust: Score(0),
        emission: Alpha::ZERO,
        last_update: 0,
        registered_at: 0,
        axon: None,
    };
    let metagraph = Metagraph {
        netuid: NetUid(1),
        block: 1,
        block_hash: BlockHash::default(),
        tempo: 360,
        last_step: 0,
        blocks_since_last_step: 0,
        other_mechanisms: Vec::new(),
        market: sidecar_util::Market::default(),
        epoch_consensus: sidecar_util::EpochConsensus::Yuma,
        limits: sidecar_util::SubnetLimits::default(),
        neurons: (0..).zip(&hotkeys).map(neuron).collect(),
    };
    let facts = Facts { metagraph: Arc::new(metagraph), read_at: tokio::time::Instant::now(), is_outage: false };
    let rules = VerifyRules { minimum_stake: Tao::from_rao(1), ttl: Duration::from_hours(1) };
    let verifier = Verifier::new(Arc::new(Held(facts)), rules);
    let start = cpu_s();
    let rounds = 1_000_u32;
    for _ in 0..rounds {
        for hotkey in &hotkeys {
            assert!(verifier.verify(hotkey).await.unwrap().cached);
        }
    }
    (cpu_s() - start) * 1e6 / f64::from(rounds) / 256.0
}
