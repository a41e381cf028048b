//! Tests which commands from a client outside the group reach the log.

use std::path::Path;

use bytes::Bytes;
use ed25519_dalek::SigningKey;
use futures::future::join_all;
use sidecar_store::keyspace::{self, KeyRange, Operation, Range};

use super::*;
use crate::RawCodec;

/// A miner that signs its envelopes itself. Unlike a sidecar, it does not split a refused one.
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
    let mixed = miner.envelope(1, vec![denied, allowed.clone()]);
    assert_eq!(miner.submit(mixed).await, failed(EnvelopeError::Mixed { positions: vec![0] }));

    tokio::time::sleep(Duration::from_secs(1)).await;
    let split = miner.envelope(1, vec![allowed]);
    let (reply, is_logged) = miner.submit(split.clone()).await;
    assert!(is_logged && matches!(reply.as_ref().unwrap().keys(), [Ok(_)]));
    assert_eq!(miner.submit(split).await, (reply, false), "a repeated envelope gets its first reply");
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
    for response in join_all(names.map(replace)).await {
        assert_eq!(response.unwrap().prev_kv.unwrap().value.len(), 1_000_000);
    }
    outside.stop.cancel();
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn command_that_changes_nothing_takes_no_refused_one_into_the_log() {
    let miner = Miner::certified().await;
    let commands = vec![fake::put("shared/a", "1"), keyspace::Command::Execute(keyspace::Transaction::default())];
    assert_eq!(miner.submit(miner.envelope(1, commands)).await, (Err(Code::PermissionDenied), false));
    miner.group.end().await;
}

/// Whether any file in a folder contains these bytes.
fn is_on_disk(folder: &Path, bytes: &[u8]) -> bool {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).any(|path| {
        if path.is_dir() {
            return is_on_disk(&path, bytes);
        }
        // The entries of these tests are at the start of the log.
        std::fs::read(path).unwrap().windows(bytes.len()).take(512 * 1024).any(|window| window == bytes)
    })
}

#[tokio::test(start_paused = true)]
async fn refused_commands_reach_no_disk_and_the_others_of_their_envelope_take_effect() {
    let (group, key) = (Group::formed().await, FakeKey::new(8));
    observe_external_clients(&group, hotkey(9), key.hotkey());
    let (outside, own) = (Outside::new(&group, key.hotkey()), format!("miners/{}", key.hotkey()));
    let client = outside.client(&group, key);
    client.put(&format!("{own}/first"), "").await.unwrap();

    // A miner may store 64 KiB. Each of the three large values would fit alone.
    let writes = [
        (format!("{own}/small-1"), 10, None),
        (format!("{own}/small-2"), 10, None),
        ("shared/denied".to_owned(), 10, Some("permission denied")),
        (format!("{own}/large-1"), 30_000, None),
        (format!("{own}/large-2"), 30_000, None),
        (format!("{own}/large-3"), 30_000, Some("its limit is 65536")),
        (format!("{own}/small-3"), 10, None),
        (format!("{own}/small-4"), 10, None),
    ];
    let write = async |(position, (key, bytes, _)): (u64, &(String, usize, Option<&str>))| {
        tokio::time::sleep(Duration::from_millis(position)).await;
        client.put(key, vec![0; *bytes]).await
    };
    let proposals = || group.members.iter().map(|(member, ..)| member.proposals()).sum::<u64>();
    // After this, the next envelope waits for bandwidth, and all writes gather behind it.
    client.put("shared/first", vec![0; 200_000]).await.unwrap_err();
    let (before, blocking) = (proposals(), format!("{own}/first"));
    let (blocked, results) = tokio::join!(client.put(&blocking, ""), join_all((1..).zip(&writes).map(&write)));
    blocked.unwrap();

    let (leader, _) = group.leader();
    for ((key, _, reason), result) in writes.iter().zip(results) {
        match reason {
            Some(reason) => assert!(result.unwrap_err().message().contains(reason), "{key}"),
            None => assert!(result.is_ok(), "{key}: {result:?}"),
        }
        assert_eq!(is_on_disk(group.members[leader].2.path(), key.as_bytes()), reason.is_none(), "{key}");
    }
    assert_eq!(proposals() - before, 4, "the commands between two refused ones still share an envelope");
    outside.stop.cancel();
    group.end().await;
}
