//! Fuzz targets for all external input to the store: client requests, signed changes, member messages and snapshots.
#![expect(clippy::unwrap_used, reason = "a panic ends a fuzz target that cannot continue")]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use e2e_fuzz::Fuzz;
use ed25519_dalek::{Signer as _, SigningKey};
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use sidecar_consensus::{ExternalRequest, PeerReply, PeerRequest};
use sidecar_etcd::{Clients, Member, Services, Settings};
use sidecar_etcd_api::etcdserverpb::request_op::Request;
use sidecar_etcd_api::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use sidecar_store::access::{Observation, next};
use sidecar_store::envelope::{Certificate, Envelope};
use sidecar_store::keyspace::{Operation, Put};
use sidecar_store::{Command, ReplicatedState, backup};
use sidecar_util::Hotkey;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service as _;

const FUZZ: Fuzz = Fuzz { manifest_dir: env!("CARGO_MANIFEST_DIR"), cases: 2000, max_input: 4096, max_shrinks: 4096 };

e2e_fuzz::targets!(FUZZ: requests envelopes members snapshots);

/// The first byte of an input chooses the call.
const CALLS: [&str; 6] = ["KV/Txn", "KV/Put", "KV/Range", "KV/DeleteRange", "Lease/LeaseGrant", "Maintenance/HashKV"];

static RUNTIME: LazyLock<tokio::runtime::Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());

fn key() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

fn hotkey() -> Hotkey {
    key().verifying_key().to_bytes().into()
}

/// A group in which the hotkey may do everything.
fn state() -> ReplicatedState {
    let mut observation = Observation { group: "fuzz".into(), ..Observation::default() };
    observation.access.owners.push(hotkey());
    let mut state = ReplicatedState::default();
    state.apply(Command::ReplaceAccess(next(None, &observation).unwrap()));
    state
}

/// Each client gets a response, and the store works afterwards.
fn requests(input: &[u8]) {
    let Some((call, message)) = input.split_first() else { return };
    let settings = Settings {
        name: "fuzz".into(),
        client_urls: Vec::new(),
        quota_bytes: 1024 * 1024,
        clients: Clients::Unknown,
        administrator_token: None,
    };
    let member = Arc::new(Member::new(settings));
    let mut services = Services::for_hotkey(member, hotkey(), CancellationToken::new());
    let mut send = |call: &str, message: &[u8]| {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let body = Body::new(Full::new(Bytes::from([&[0], &length[..], message].concat())));
        let request = http::Request::post(format!("http://store/etcdserverpb.{call}"));
        let request = request.header("content-type", "application/grpc").body(body).unwrap();
        RUNTIME.block_on(async {
            let response = services.call(request).await.unwrap();
            let status = response.headers().get("grpc-status").cloned();
            let trailers = response.into_body().collect().await.unwrap().trailers().cloned().unwrap_or_default();
            status.or_else(|| trailers.get("grpc-status").cloned()).unwrap()
        })
    };
    send(CALLS[usize::from(*call) % CALLS.len()], message);
    let put = PutRequest { key: b"k".into(), ..PutRequest::default() };
    assert_eq!(send("KV/Put", &put.encode_to_vec()), "0");
}

/// An envelope that was changed has no effect.
fn envelopes(input: &[u8]) {
    let command = |input: &[u8]| match ExternalRequest::decode(input) {
        Ok(ExternalRequest::Submit(command)) => Some(command),
        _ => None,
    };
    let Some(changed) = command(input) else { return };
    let signed: Vec<Command> = FUZZ.corpus("envelopes").iter().filter_map(|seed| command(seed)).collect();
    let mut state = state();
    for certificate in signed.iter().filter(|command| matches!(command, Command::Certify(_))) {
        state.apply(certificate.clone());
    }
    let (is_signed, before) = (signed.contains(&changed), state.keyspace().revision());
    let is_envelope = matches!(changed, Command::Envelope(_));
    state.apply(changed);
    assert!(is_signed || !is_envelope || state.keyspace().revision() == before, "nobody has signed this envelope");
}

fn members(input: &[u8]) {
    if let Ok(request) = PeerRequest::decode(input) {
        PeerRequest::decode(&request.encode()).unwrap();
    }
    let _ = PeerReply::decode(input);
}

/// A snapshot that can be read is complete.
fn snapshots(input: &[u8]) {
    if let Ok(state) = ReplicatedState::decode(input) {
        assert_eq!(ReplicatedState::decode(&*state.encode()).unwrap(), state);
    }
    let mut file = input.to_vec();
    while let Ok(Some(_)) = backup::take_block(&mut file) {}
}

/// The inputs from which the mutations start. `UPDATE_GOLDEN=1` writes them.
#[test]
fn corpus_is_current() {
    let put = PutRequest { key: b"k".into(), value: b"v".into(), prev_kv: true, ..PutRequest::default() };
    let range = RangeRequest { key: b"a".into(), range_end: b"z".into(), limit: 3, ..RangeRequest::default() };
    let operation = |request| RequestOp { request: Some(request) };
    let nested = TxnRequest { success: vec![operation(Request::RequestRange(range.clone()))], ..<_>::default() };
    let success = vec![operation(Request::RequestPut(put.clone())), operation(Request::RequestTxn(nested))];
    let delete = DeleteRangeRequest { key: b"a".into(), range_end: vec![0], prev_kv: true };
    let messages = [
        TxnRequest { success, ..TxnRequest::default() }.encode_to_vec(),
        put.encode_to_vec(),
        range.encode_to_vec(),
        delete.encode_to_vec(),
        LeaseGrantRequest { id: 7, ttl: 60 }.encode_to_vec(),
    ];
    let messages = (0..).zip(messages).map(|(call, message): (u8, Vec<u8>)| [&[call], &message[..]].concat());

    let process = SigningKey::from_bytes(&[2; 32]);
    let public = process.verifying_key().to_bytes();
    let signature = key().sign(&Certificate::statement("fuzz", 1, &public)).to_vec();
    let certificate = Certificate { hotkey: hotkey(), key: public, generation: 1, signature };
    let puts = ["a", "b"].map(|key| Operation::Put(Put { key: key.into(), value: b"v".into(), ..Put::default() }));
    let envelope = Envelope::new("fuzz", hotkey(), &process, 1, puts.map(Into::into).into());
    let commands = [Command::Certify(certificate), Command::Envelope(envelope)];
    let mut state = state();
    for command in &commands {
        state.apply(command.clone());
    }
    assert_eq!(state.keyspace().count(), 2);
    let commands = commands.map(|command| ExternalRequest::Submit(command).encode());

    // `Ping` and `ReadIndex` of node 1 to node 2, in the format of `sidecar-consensus`.
    let members = [vec![1, 1, b'a', 7, 1, 2, 1, 0], vec![1, 1, b'a', 7, 1, 2, 8, 0]];
    assert!(members.iter().all(|message| PeerRequest::decode(message).is_ok()));
    let corpora: BTreeMap<&str, Vec<Vec<u8>>> = [
        ("requests", messages.collect()),
        ("envelopes", commands.into()),
        ("members", members.into()),
        ("snapshots", vec![state.encode()]),
    ]
    .into();
    for (target, inputs) in corpora {
        let folder = Path::new(FUZZ.manifest_dir).join("fuzz/corpus").join(target);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::create_dir_all(&folder).unwrap();
            for (number, input) in inputs.iter().enumerate() {
                std::fs::write(folder.join(number.to_string()), input).unwrap();
            }
        }
        // Failed inputs can be added.
        assert!(FUZZ.corpus(target).starts_with(&inputs), "run this test with UPDATE_GOLDEN=1: {target}");
    }
}
