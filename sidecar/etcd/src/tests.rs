//! Tests the services over an in-memory connection. `e2e/judges` tests them with real clients.

mod concurrency;
mod group;

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use sidecar_etcd_api::etcdserverpb::watch_create_request::FilterType;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::{
    AlarmRequest, AlarmResponse, AuthenticateRequest, AuthenticateResponse, CompactionRequest, CompactionResponse,
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, SnapshotRequest, SnapshotResponse,
    StatusRequest, StatusResponse, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};
use sidecar_etcd_api::mvccpb::Event;
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::{Clients, Member, Settings, Users, restore, serve};

/// A client of a store that has no other clients.
struct Client {
    member: Arc<Member>,
    channel: Channel,
    token: Option<String>,
}

impl Client {
    fn new(settings: Settings) -> Self {
        Self::of(Member::new(settings))
    }

    fn of(member: Member) -> Self {
        Self::connected_to(Arc::new(member))
    }

    fn connected_to(member: Arc<Member>) -> Self {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let connections = futures::stream::iter([Ok(server)]).chain(futures::stream::pending());
        tokio::spawn(serve(connections, member.clone()));
        let mut client = Some(TokioIo::new(client));
        let connect = tower::service_fn(move |_| {
            let client = client.take().ok_or_else(|| std::io::Error::other("there is one connection"));
            async { client }
        });
        let channel = Endpoint::from_static("http://store").connect_with_connector_lazy(connect);
        Self { member, channel, token: None }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }

    async fn grpc(&self) -> Grpc<Channel> {
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        grpc
    }

    async fn call<Q, A>(&self, path: &'static str, message: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let codec = ProstCodec::<Q, A>::default();
        let path = PathAndQuery::from_static(path);
        Ok(self.grpc().await.unary(self.request(message), path, codec).await?.into_inner())
    }

    async fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<i64, Status> {
        let request = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        let response: PutResponse = self.call("/etcdserverpb.KV/Put", request).await?;
        Ok(response.header.unwrap().revision)
    }

    async fn delete(&self, key: &str) -> Result<i64, Status> {
        let request = DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() };
        let response: DeleteRangeResponse = self.call("/etcdserverpb.KV/DeleteRange", request).await?;
        Ok(response.header.unwrap().revision)
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Status> {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(response.kvs.into_iter().next().map(|entry| entry.value))
    }

    async fn compact(&self, revision: i64) {
        let request = CompactionRequest { revision, physical: false };
        self.call::<_, CompactionResponse>("/etcdserverpb.KV/Compact", request).await.unwrap();
    }

    /// Renews a lease, and returns its time to live.
    async fn renew(&self, id: i64) -> i64 {
        let codec = ProstCodec::<LeaseKeepAliveRequest, LeaseKeepAliveResponse>::default();
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let requests = futures::stream::iter([LeaseKeepAliveRequest { id }]);
        let mut responses =
            self.grpc().await.streaming(self.request(requests), path, codec).await.unwrap().into_inner();
        responses.message().await.unwrap().unwrap().ttl
    }

    async fn watch(&self) -> Watch {
        let (requests, receiver) = tokio::sync::mpsc::channel(8);
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let responses = self.grpc().await.streaming(self.request(ReceiverStream::new(receiver)), path, codec).await;
        Watch { requests, responses: responses.unwrap().into_inner() }
    }
}

struct Watch {
    requests: tokio::sync::mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watch {
    async fn send(&self, request: RequestUnion) {
        self.requests.send(WatchRequest { request_union: Some(request) }).await.unwrap();
    }

    async fn next(&mut self) -> WatchResponse {
        self.responses.message().await.unwrap().unwrap()
    }

    /// Watches all keys, and returns the first response.
    async fn create(&mut self, start_revision: i64) -> WatchResponse {
        self.create_with(WatchCreateRequest { start_revision, ..all() }).await
    }

    async fn create_with(&mut self, request: WatchCreateRequest) -> WatchResponse {
        self.send(RequestUnion::CreateRequest(request)).await;
        self.next().await
    }

    async fn progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
    }
}

fn settings() -> Settings {
    Settings {
        name: "test".into(),
        client_urls: vec![],
        quota_bytes: 64 * 1024 * 1024,
        clients: Clients::Unknown,
        administrator_token: None,
    }
}

fn all() -> WatchCreateRequest {
    WatchCreateRequest { key: vec![0], range_end: vec![0], ..WatchCreateRequest::default() }
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().unwrap().revision
}

fn revisions(events: &[Event]) -> Vec<i64> {
    events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

#[tokio::test]
async fn watch_gets_history_and_new_events_once_and_in_order() {
    let client = Client::new(settings());
    for value in 2..500 {
        client.put("old", value.to_string()).await.unwrap();
    }
    let mut watch = client.watch().await;
    assert!(watch.create(2).await.created);
    let writes = async {
        for value in 500..1000 {
            client.put("new", value.to_string()).await.unwrap();
        }
    };
    let reads = async {
        let mut seen = Vec::new();
        while seen.last() != Some(&999) {
            let response = watch.next().await;
            seen.extend(revisions(&response.events));
            assert!(revision(&response) >= *seen.last().unwrap());
        }
        assert!(seen.into_iter().eq(2..1000));
    };
    tokio::join!(writes, reads);
}

#[tokio::test]
async fn progress_is_reported_after_all_events() {
    let client = Client::new(settings());
    let mut watch = client.watch().await;
    assert_eq!(revision(&watch.create(0).await), 1);
    for value in 2..100 {
        client.put("a", value.to_string()).await.unwrap();
    }
    watch.progress().await;
    let mut last = 1;
    loop {
        let response = watch.next().await;
        if response.watch_id == -1 {
            assert_eq!((revision(&response), response.events.len(), last), (99, 0, 99));
            break;
        }
        last = *revisions(&response.events).last().unwrap();
    }
    // A watcher that starts at a future revision cannot be told yet that it has missed nothing.
    watch.create(200).await;
    watch.progress().await;
    client.put("a", "").await.unwrap();
    assert_eq!(revisions(&watch.next().await.events), [100]);
}

#[tokio::test(start_paused = true)]
async fn quiet_watcher_is_told_its_progress_every_ten_minutes() {
    let client = Client::new(settings());
    let mut watch = client.watch().await;
    watch
        .create_with(WatchCreateRequest { progress_notify: true, key: b"a".into(), ..WatchCreateRequest::default() })
        .await;
    client.put("b", "").await.unwrap();
    let started = tokio::time::Instant::now();
    let response = watch.next().await;
    assert_eq!((revision(&response), response.watch_id, response.events.len()), (2, 0, 0));
    assert!(started.elapsed() > Duration::from_mins(9));
}

#[tokio::test(start_paused = true)]
async fn watcher_can_resume_after_a_compaction_of_other_keys() {
    let client = Client::new(settings());
    let mut watch = client.watch().await;
    watch
        .create_with(WatchCreateRequest { progress_notify: true, key: b"a".into(), ..WatchCreateRequest::default() })
        .await;
    client.put("a", "").await.unwrap();
    assert_eq!(revisions(&watch.next().await.events), [2]);
    for value in ["1", "2", "3"] {
        client.put("b", value).await.unwrap();
    }
    let started = tokio::time::Instant::now();
    client.compact(5).await;
    let progress = revision(&watch.next().await);
    assert!(started.elapsed() < Duration::from_mins(1));

    client.put("a", "job").await.unwrap();
    let mut resumed = client.watch().await;
    resumed.create(progress + 1).await;
    assert_eq!(revisions(&resumed.next().await.events), [6]);
}

#[tokio::test]
async fn watch_of_compacted_history_ends_with_the_revision_to_start_from() {
    let client = Client::new(settings());
    for value in ["1", "2", "3"] {
        client.put("a", value).await.unwrap();
    }
    client.compact(3).await;
    let mut watch = client.watch().await;
    let created = watch.create(2).await;
    assert_eq!((created.created, created.canceled), (true, false));
    let canceled = watch.next().await;
    assert_eq!((canceled.canceled, canceled.compact_revision, revision(&canceled)), (true, 3, 0));
    watch.create(3).await;
    assert_eq!(revisions(&watch.next().await.events), [3, 4]);
}

#[tokio::test]
async fn compaction_takes_no_event_from_a_running_watch() {
    let client = Client::new(settings());
    let mut watch = client.watch().await;
    watch.create(0).await;
    // The stream is full before the client reads.
    for _ in 0..200 {
        client.put("a", vec![0; 100_000]).await.unwrap();
    }
    client.compact(201).await;
    client.put("a", "").await.unwrap();
    let mut seen = Vec::new();
    while seen.last() != Some(&202) {
        let response = watch.next().await;
        assert!(!response.canceled);
        seen.extend(revisions(&response.events));
    }
    assert!(seen.into_iter().eq(2..203));
}

#[tokio::test]
async fn invalid_watch_is_refused_and_the_stream_continues() {
    let client = Client::new(settings());
    let mut watch = client.watch().await;
    assert_eq!(watch.create(0).await.watch_id, 0);
    assert_eq!(watch.create_with(WatchCreateRequest { watch_id: 7, ..all() }).await.watch_id, 7);
    let invalid = [
        (WatchCreateRequest { watch_id: 7, ..all() }, "mvcc: duplicate watch ID provided on the WatchStream"),
        (WatchCreateRequest { key: b"b".into(), range_end: b"a".into(), ..all() }, "mvcc: watcher range is empty"),
        (WatchCreateRequest { start_revision: -1, ..all() }, "etcdserver: mvcc: required revision has been compacted"),
    ];
    for (request, reason) in invalid {
        let refused = watch.create_with(request).await;
        assert_eq!(
            (refused.created, refused.canceled, refused.watch_id, &*refused.cancel_reason),
            (true, true, -1, reason)
        );
    }
    watch.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 })).await;
    let canceled = watch.next().await;
    assert_eq!((canceled.canceled, canceled.watch_id), (true, 0));
    client.put("a", "").await.unwrap();
    assert_eq!(watch.next().await.watch_id, 7);
    assert_eq!(watch.create(0).await.watch_id, 1, "an id is never used again");
}

#[tokio::test]
async fn filters_hide_events_and_only_fragments_split_a_revision() {
    let client = Client::new(settings());
    let mut watch = client.watch().await;
    let filters = vec![FilterType::Noput.into()];
    watch.create_with(WatchCreateRequest { filters, prev_kv: true, ..all() }).await;
    watch.create_with(WatchCreateRequest { fragment: true, start_revision: 4, ..all() }).await;
    client.put("a", "1").await.unwrap();
    client.delete("a").await.unwrap();
    let deletion = watch.next().await;
    assert_eq!((deletion.watch_id, revisions(&deletion.events)), (0, vec![3]));
    assert_eq!(deletion.events[0].prev_kv.as_ref().unwrap().value, b"1");
    for key in ["a", "b", "c"] {
        client.put(key, vec![0; 1_000_000]).await.unwrap();
    }
    let first: Vec<WatchResponse> = vec![watch.next().await, watch.next().await, watch.next().await];
    assert!(first.iter().all(|response| !response.fragment), "each revision fits into a response");
    let request = DeleteRangeRequest { key: vec![0], range_end: vec![0], prev_kv: false };
    client.call::<_, DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", request).await.unwrap();
    assert_eq!(watch.next().await.events.len(), 3);
    assert_eq!(watch.next().await.events.len(), 3);
    watch.create_with(WatchCreateRequest { fragment: true, prev_kv: true, start_revision: 7, ..all() }).await;
    let parts = [watch.next().await, watch.next().await, watch.next().await];
    assert_eq!(parts.each_ref().map(|part| (part.fragment, part.events.len())), [(true, 1), (true, 1), (false, 1)]);
}

#[tokio::test(start_paused = true)]
async fn lease_lives_while_it_is_renewed() {
    let client = Client::new(settings());
    let grant = LeaseGrantRequest { ttl: 10, id: 0 };
    let lease: LeaseGrantResponse = client.call("/etcdserverpb.Lease/LeaseGrant", grant).await.unwrap();
    let put = PutRequest { key: b"a".into(), lease: lease.id, ..PutRequest::default() };
    client.call::<_, PutResponse>("/etcdserverpb.KV/Put", put).await.unwrap();
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_secs(9)).await;
        assert_eq!(client.member.renew_lease(lease.id).await.unwrap(), Some(10));
    }
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert_eq!(client.get("a").await.unwrap(), Some(Vec::new()));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(client.get("a").await.unwrap(), None);
    assert_eq!(client.member.renew_lease(lease.id).await.unwrap(), None);
}

#[tokio::test]
async fn full_store_refuses_values_and_accepts_deletes() {
    let client = Client::new(Settings { quota_bytes: 10_000, ..settings() });
    client.put("a", vec![0; 10_000]).await.unwrap();
    let refused = client.put("b", "").await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    let alarms: AlarmResponse = client.call("/etcdserverpb.Maintenance/Alarm", AlarmRequest::default()).await.unwrap();
    assert_eq!(alarms.alarms.len(), 1);
    assert_eq!(client.delete("a").await.unwrap(), 3);
    // The store has compacted the large value.
    client.put("b", "").await.unwrap();
}

#[tokio::test]
async fn history_of_ordinary_keys_never_fills_the_store() {
    let client = Client::new(Settings { quota_bytes: 100_000, ..settings() });
    client.put("kept", vec![0; 30_000]).await.unwrap();
    for value in 0..1000 {
        client.put("a", format!("{value:01000}")).await.unwrap();
        assert_eq!(client.get("kept").await.unwrap().unwrap().len(), 30_000);
    }
    let mut watch = client.watch().await;
    watch.create(2).await;
    let oldest = watch.next().await.compact_revision;
    assert!((950..995).contains(&oldest), "the history starts at {oldest}");
    watch.create(oldest).await;
    assert!(revisions(&watch.next().await.events).into_iter().eq(oldest..1003));
}

#[tokio::test]
async fn large_requests_and_unknown_calls_fail_with_a_reason() {
    let client = Client::new(settings());
    let large = client.put("a", vec![0; 1_600_000]).await.unwrap_err();
    assert_eq!((large.code(), large.message()), (Code::InvalidArgument, "etcdserver: request is too large"));
    for path in ["/etcdserverpb.Auth/UserAdd", "/v3lockpb.Lock/Steal"] {
        let unknown = client.call::<_, StatusResponse>(path, StatusRequest {}).await.unwrap_err();
        assert_eq!(unknown.code(), Code::Unimplemented);
        assert!(unknown.message().contains("docs/reference/store.md"), "{unknown}");
    }
}

#[tokio::test]
async fn users_need_a_token_and_have_the_rights_of_their_role() {
    let guide = include_str!("../../../docs/reference/store.md");
    let example = guide.split("```json").nth(1).unwrap().split("```").next().unwrap();
    let users = Users::new(serde_json::from_str(example).unwrap()).unwrap();
    let mut client = Client::new(Settings { clients: Clients::Users(users), ..settings() });
    assert_eq!(client.get("jobs/1").await.unwrap_err().message(), "etcdserver: user name is empty");
    let login = |name: &str, password: &str| AuthenticateRequest { name: name.into(), password: password.into() };
    let path = "/etcdserverpb.Auth/Authenticate";
    assert_eq!(
        client.call::<_, AuthenticateResponse>(path, login("bob", "")).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    client.token = Some(client.call::<_, AuthenticateResponse>(path, login("bob", "bob")).await.unwrap().token);
    assert_eq!(client.get("jobs/1").await.unwrap(), None);
    client.put("results/bob/1", "").await.unwrap();
    for denied in
        [client.put("jobs/1", "").await, client.put("results/alice/1", "").await, client.delete("jobs/1").await]
    {
        assert_eq!(denied.unwrap_err().message(), "etcdserver: permission denied");
    }
    let refused = client.watch().await.create(0).await;
    assert!(refused.canceled && refused.cancel_reason.ends_with("etcdserver: permission denied"));
    client.token = Some("old".into());
    assert_eq!(client.get("jobs/1").await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn snapshot_is_restored_with_its_history_or_over_other_keys() {
    let old = Client::new(settings());
    for value in 0..50 {
        old.put("k", vec![value; 10_000]).await.unwrap();
    }
    let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Snapshot");
    let codec = ProstCodec::<SnapshotRequest, SnapshotResponse>::default();
    let parts = old.grpc().await.server_streaming(old.request(SnapshotRequest {}), path, codec).await.unwrap();
    let parts: Vec<_> = parts.into_inner().map(Result::unwrap).collect().await;
    let file: Vec<u8> = parts.iter().flat_map(|part| part.blob.clone()).collect();
    assert_eq!(u64::try_from(file.len() - parts[0].blob.len()).unwrap(), parts[0].remaining_bytes);
    assert_eq!((file.len() % 512, parts.last().unwrap().remaining_bytes), (32, 0));

    let new = Client::new(settings());
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("store.sock");
    let incoming = UnixListenerStream::new(tokio::net::UnixListener::bind(&socket).unwrap());
    tokio::spawn(serve(incoming, new.member.clone()));
    let address = format!("unix://{}", socket.display());
    let damaged = restore(&address, false, None, Cursor::new(file[1..].to_vec())).await.unwrap_err();
    assert!(damaged.code() == Code::InvalidArgument && damaged.message().contains("damaged"), "{damaged}");
    let mut newer = file.clone();
    assert_eq!(&newer[5..11], b"MYCK\0\x01");
    newer[10] = 2;
    let refused = restore(&address, false, None, Cursor::new(newer)).await.unwrap_err();
    assert_eq!(
        refused.message(),
        "the snapshot has format 2, and this version reads formats up to 1: upgrade the sidecar"
    );
    // A client of the lost store has connected again, and has seen more than the backup contains.
    let mut early = new.watch().await;
    early.create(60).await;
    let restored = restore(&address, false, None, Cursor::new(file.clone())).await.unwrap();
    assert_eq!(early.next().await.compact_revision, restored);
    let (mut late, mut complete) = (new.watch().await, new.watch().await);
    late.create(53).await;
    assert_eq!(late.next().await.compact_revision, restored);
    complete.create(51).await;
    assert_eq!(complete.next().await.events.len(), 1, "an unused store keeps the history");
    assert_eq!(new.get("k").await.unwrap().unwrap(), [49; 10_000]);
    assert_eq!(new.member.read(|keyspace| keyspace.hash(51)), old.member.read(|keyspace| keyspace.hash(51)));
    assert_eq!(new.put("k", "next").await.unwrap(), restored + 1);

    let mut watch = new.watch().await;
    watch.create(0).await;
    let refused = restore(&address, false, None, Cursor::new(file.clone())).await.unwrap_err();
    assert!(refused.message().contains("pass `--replace`"), "{refused}");
    let cut = restore(&address, true, None, Cursor::new(file[..200_000].to_vec())).await.unwrap_err();
    assert!(cut.message().contains("incomplete"), "{cut}");
    assert_eq!(new.get("k").await.unwrap().unwrap(), b"next");
    let revision = restore(&address, true, None, Cursor::new(file)).await.unwrap();
    assert_eq!(watch.next().await.compact_revision, revision);
    assert_eq!(new.get("k").await.unwrap().unwrap(), [49; 10_000]);
    assert_eq!(new.put("k", "next").await.unwrap(), revision + 1);
}

#[tokio::test]
async fn transaction_that_would_block_the_store_is_refused() {
    use sidecar_etcd_api::etcdserverpb::{RequestOp, TxnRequest, TxnResponse, request_op};

    let client = Client::new(settings());
    for number in 0..5000 {
        client.put(&number.to_string(), "").await.unwrap();
    }
    let all = RangeRequest { key: vec![0], range_end: vec![0], count_only: true, ..RangeRequest::default() };
    let scan = RequestOp { request: Some(request_op::Request::RequestRange(all)) };
    let put = PutRequest { key: "0".into(), value: "new".into(), ..PutRequest::default() };
    let put = RequestOp { request: Some(request_op::Request::RequestPut(put)) };
    let execute = async |scans, put: Option<&RequestOp>| {
        let success = std::iter::repeat_n(&scan, scans).chain(put).cloned().collect();
        client.call::<_, TxnResponse>("/etcdserverpb.KV/Txn", TxnRequest { success, ..TxnRequest::default() }).await
    };
    for put in [None, Some(&put)] {
        let refused = execute(101, put).await.unwrap_err();
        assert!(refused.message().contains("more than 500000 keys"), "{refused}");
        assert_eq!(client.get("0").await.unwrap().unwrap(), b"");
        execute(100, put).await.unwrap();
    }
}
