//! What reaches the log from a client outside the group.

use bytes::Bytes;
use ed25519_dalek::SigningKey;
use sidecar_store::keyspace::{self, KeyRange, KeyspaceError, Operation, Range};

use super::*;
use crate::RawCodec;

/// A miner that signs its envelopes itself.
struct Miner {
    group: Group,
    channel: Channel,
    hotkey: Hotkey,
    process: SigningKey,
}

impl Miner {
    async fn certified() -> Self {
        let (group, key) = (Group::formed().await, FakeKey::new(8));
        let (hotkey, process) = (key.hotkey(), SigningKey::from_bytes(&[3; 32]));
        observe_external_clients(&group, super::hotkey(9), hotkey);
        let channel = channel_to(Services::for_hotkey(for_outside(&group), hotkey, CancellationToken::new()));
        let public = process.verifying_key().to_bytes();
        let signature = key.sign(&Certificate::statement("test", 1, &public)).await.unwrap().to_vec();
        let miner = Self { group, channel, hotkey, process };
        miner.submit(Command::Certify(Certificate { hotkey, key: public, generation: 1, signature })).await.0.unwrap();
        miner
    }

    fn key(&self, name: &str) -> String {
        format!("miners/{}/{name}", self.hotkey)
    }

    fn envelope(&self, number: u64, commands: Vec<keyspace::Command>) -> Command {
        Command::Envelope(Envelope::new("test", self.hotkey, &self.process, number, commands))
    }

    /// Returns the reply, and whether the command has entered the log.
    async fn submit(&self, command: Command) -> (Result<Reply, Code>, bool) {
        let (member, mut grpc) = (&self.group.members[0].0, Grpc::new(self.channel.clone()));
        let (before, message) = (member.proposals(), Bytes::from(ExternalRequest::Submit(command).encode()));
        grpc.ready().await.unwrap();
        let response = grpc.unary(Request::new(message), PathAndQuery::from_static(SUBMIT), RawCodec).await;
        let reply = response.map(|response| match ExternalReply::decode(response.get_ref()).unwrap() {
            ExternalReply::Executed(reply) => reply,
            ExternalReply::Generation(_) => panic!("the reply to another request"),
        });
        (reply.map_err(|error| error.code()), member.proposals() > before)
    }
}

#[tokio::test(start_paused = true)]
async fn envelope_that_would_change_nothing_stays_out_of_the_log() {
    let miner = Miner::certified().await;
    let (allowed, denied) = (fake::put(miner.key("a"), "1"), fake::put("shared/a", "1"));
    let failed = |error| (Ok(Reply::Envelope(Err(error))), false);

    let forged = Envelope::new("test", miner.hotkey, &SigningKey::from_bytes(&[4; 32]), 1, vec![allowed.clone()]);
    assert_eq!(miner.submit(Command::Envelope(forged)).await, failed(EnvelopeError::Signature));
    let certificate = Certificate { hotkey: miner.hotkey, key: [5; 32], generation: 2, signature: vec![0; 64] };
    assert_eq!(miner.submit(Command::Certify(certificate)).await, failed(EnvelopeError::Signature));

    let above_quota = fake::put(miner.key("a"), vec![0; 70_000]);
    let all_fail = miner.envelope(1, vec![denied.clone(), above_quota]);
    assert_eq!(miner.submit(all_fail).await, (Err(Code::PermissionDenied), false));

    // The reads return a value that an earlier command of the envelope sets.
    let reads = vec![Operation::Range(Range::new(KeyRange::new(miner.key("a"), []))).into(); 40];
    let too_large = miner.envelope(1, [vec![fake::put(miner.key("a"), vec![0; 60_000])], reads].concat());
    assert_eq!(miner.submit(too_large).await, (Err(Code::ResourceExhausted), false));

    tokio::time::sleep(Duration::from_secs(1)).await;
    let mixed = miner.envelope(1, vec![denied, allowed]);
    let (reply, is_logged) = miner.submit(mixed.clone()).await;
    assert!(is_logged && matches!(reply.as_ref().unwrap().keys(), [Err(KeyspaceError::PermissionDenied), Ok(_)]));
    assert_eq!(miner.submit(mixed).await, (reply, false), "a repeated envelope gets its first reply");
    miner.group.end().await;
}

#[tokio::test(start_paused = true)]
async fn large_command_that_fails_beside_another_one_uses_up_the_bandwidth() {
    let miner = Miner::certified().await;
    let commands = || vec![fake::put("shared/a", vec![0; 1_000_000]), fake::put(miner.key("a"), "1")];
    assert!(miner.submit(miner.envelope(1, commands())).await.1);
    assert_eq!(miner.submit(miner.envelope(2, commands())).await, (Err(Code::ResourceExhausted), false));
    miner.group.end().await;
}

#[tokio::test(start_paused = true)]
async fn commands_take_effect_if_only_their_sum_is_too_large() {
    let (group, key) = (Group::formed().await, FakeKey::new(8));
    observe_external_clients(&group, key.hotkey(), hotkey(9));
    let outside = Outside::new(&group, key.hotkey());
    let client = outside.client(&group, key);
    let names = ["shared/a", "shared/b", "shared/c"];
    for name in names {
        client.put(name, vec![0; 1_000_000]).await.unwrap();
    }
    let replace = |name: &str| {
        let request = PutRequest { key: name.into(), prev_kv: true, ..PutRequest::default() };
        client.call::<_, PutResponse>("/etcdserverpb.KV/Put", request)
    };
    for response in futures::future::join_all(names.map(replace)).await {
        assert_eq!(response.unwrap().prev_kv.unwrap().value.len(), 1_000_000);
    }
    outside.stop.cancel();
    group.end().await;
}
