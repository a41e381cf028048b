//! Tests the memory limits for the clients in a pod.

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::*;
use crate::protocol::calls::KEEP_ALIVE;

/// Another connection to the store of a client.
fn another(client: &Client) -> Client {
    Client::connected_to(client.member.clone())
}

/// Starts to read a key, and does not take the response.
async fn start_read(client: &Client, key: &str) -> Result<Streaming<RangeResponse>, Status> {
    let request = Request::new(RangeRequest { key: key.into(), ..RangeRequest::default() });
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
    Ok(client.grpc().await.server_streaming(request, path, ProstCodec::default()).await?.into_inner())
}

/// Whether a request was refused for the memory of the pod.
fn is_refused<T>(result: &Result<T, Status>) -> bool {
    result.as_ref().is_err_and(|error| {
        let reason = error.metadata().get("reason").and_then(|reason| reason.to_str().ok()).unwrap_or_default();
        error.message() == "etcdserver: too many requests" && reason.contains("of this pod")
    })
}

#[tokio::test(start_paused = true)]
async fn client_that_takes_no_responses_loses_its_connection_and_others_continue() {
    for (value_bytes, reads) in [(60_000, 1000), (400_000, 200), (1_000_000, 100)] {
        let reader = Client::new(settings());
        reader.put("a", vec![0; value_bytes]).await.unwrap();
        let mut watch = reader.watch().await;
        watch.create(0).await;

        let stalled = another(&reader);
        let unread = join_all((0..reads).map(|_| start_read(&stalled, "a"))).await;
        let started = unread.iter().flatten().count();
        assert!(started * value_bytes < 32 << 20, "{started} responses of {value_bytes} bytes");
        assert!(stalled.get("b").await.is_err(), "the connection is closed");

        assert_eq!(reader.get("a").await.unwrap().unwrap().len(), value_bytes);
        reader.put("b", "").await.unwrap();
        assert_eq!(revisions(&watch.next().await.events), [3]);
    }
}

#[tokio::test(start_paused = true)]
async fn client_with_a_full_window_keeps_no_memory_for_large_responses_from_others() {
    let reader = Client::new(settings());
    reader.put("a", vec![0; 1_000_000]).await.unwrap();
    let stalled = another(&reader);
    // The first ones fill the window of the connection, and the others reserve all memory for large messages.
    let mut unread = Vec::new();
    for reads in [7, 16] {
        unread.extend(join_all((0..reads).map(|_| start_read(&stalled, "a"))).await);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(reader.get("a").await.unwrap().unwrap().len(), 1_000_000);
}

#[tokio::test(start_paused = true)]
async fn client_that_takes_its_responses_can_start_any_number_of_reads() {
    let group = Group::formed().await;
    let client = group.client(0);
    for (value_bytes, reads) in [(10, 10_000), (60_000, 1000), (400_000, 200), (1_000_000, 100)] {
        client.put("a", vec![0; value_bytes]).await.unwrap();
        let length = async |_| client.get("a").await.unwrap().unwrap().len();
        assert_eq!(join_all((0..reads).map(&length)).await, vec![value_bytes; reads]);
    }

    // These responses have several parts.
    for key in ["b", "c", "d", "e"] {
        client.put(key, vec![0; 1_400_000]).await.unwrap();
    }
    let all = RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() };
    let count =
        async |_| client.call::<_, RangeResponse>("/etcdserverpb.KV/Range", all.clone()).await.unwrap().kvs.len();
    assert_eq!(join_all((0..20).map(&count)).await, [5; 20]);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn large_writes_of_one_connection_take_turns() {
    let client = Client::new(settings());
    let writes = join_all((0..100).map(|_| client.put("a", vec![0; 1_000_000])));
    let revisions = tokio::time::timeout(Duration::from_mins(1), writes).await.unwrap();
    assert_eq!(revisions.into_iter().map(Result::unwrap).max(), Some(101));

    let results = join_all((0..300).map(|_| client.put("a", vec![0; 1_000_000]))).await;
    assert!(results.iter().all(|result| result.is_ok() || is_refused(result)));
    assert!(results.iter().flatten().count() >= 120);
}

#[tokio::test(start_paused = true)]
async fn small_requests_above_the_limit_are_refused_and_the_connection_continues() {
    let group = Group::formed().await;
    let outside = Outside::new(&group, hotkey(8));
    let (_, [member, _]) = group.leader();
    let forwarded = outside.client(&group, FakeKey::new(8));
    // Without a leader, the requests stay in memory.
    (0..3).for_each(|index| group.isolate(index));
    for client in [group.client(member), &forwarded] {
        let results = join_all((0..2000).map(|_| client.put("a", vec![0; 60_000]))).await;
        let accepted = results.iter().filter(|result| !is_refused(result)).count();
        assert!((20 << 20..=24 << 20).contains(&(accepted * 60_000)), "{accepted} requests");
    }
    group.network.heal();
    group.until(|status| status.leader.is_some()).await;
    group.client(member).put("a", vec![0; 60_000]).await.unwrap();
    outside.stop.cancel();
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn calls_above_the_limit_are_refused_and_the_open_ones_continue() {
    let first = Client::new(settings());
    let second = another(&first);
    let mut watches = join_all((0..2000).map(|_| first.watch())).await;
    let open = async |_| {
        let (codec, path) = (ProstCodec::<WatchRequest, WatchResponse>::default(), PathAndQuery::from_static(WATCH));
        second.grpc().await.streaming(Request::new(futures::stream::pending()), path, codec).await
    };
    let more = join_all((0..2000).map(&open)).await;
    let refused = more.iter().filter(|result| is_refused(result)).count();
    assert!((1650..1750).contains(&refused), "{refused} calls");
    assert!(watches[0].create(0).await.created);
}

#[tokio::test(start_paused = true)]
async fn client_with_too_many_watches_loses_its_connection() {
    let modest = Client::new(settings());
    modest.put("a", "").await.unwrap();
    let greedy = another(&modest);
    let (mut watch, mut created) = (greedy.watch().await, 0);
    while created < 1000 {
        let long = WatchCreateRequest { key: vec![1; 60_000], ..WatchCreateRequest::default() };
        watch.send(RequestUnion::CreateRequest(long)).await;
        if !matches!(watch.responses.message().await, Ok(Some(_))) || watch.requests.is_closed() {
            break;
        }
        created += 1;
    }
    assert!((300..500).contains(&created), "{created} watches");
    modest.put("a", "").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn incomplete_requests_in_streams_count_until_their_client_leaves() {
    let modest = Client::new(settings());
    for path in [WATCH, KEEP_ALIVE] {
        let (greedy, mut open) = (another(&modest), Vec::new());
        let ended = CancellationToken::new();
        let end = ended.clone().drop_guard();
        let half = Bytes::from([&[0], &1_400_000_u32.to_be_bytes()[..], &vec![0; 700_000]].concat());
        for _ in 0..100 {
            let frames = futures::stream::iter([Ok::<_, Status>(Frame::data(half.clone()))]);
            let frames = frames.chain(futures::stream::pending()).take_until(ended.clone().cancelled_owned());
            let body = Body::new(StreamBody::new(frames));
            let request = http::Request::post(path).header("content-type", "application/grpc").body(body).unwrap();
            let response = greedy.channel.clone().oneshot(request).await.unwrap();
            open.extend(Status::from_header_map(response.headers()).is_none().then_some(response));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert!((20..30).contains(&open.len()), "{} streams of {path}", open.len());
        drop((open, end));
        tokio::time::sleep(Duration::from_secs(1)).await;
        modest.put("a", "").await.unwrap();
    }
}
