use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use sidecar_consensus::{FRAME_BYTES_MAX, Lane, TransportError};
use sidecar_etcd::{Clients, Member as Store, RawCodec, Settings};
use sidecar_metagraph::keys::HotkeyPair;
use sidecar_util::Hotkey;
use sidecar_util::config::Member;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status};

use super::client::{PeerClient, causes, channel, connect};
use super::frame::read_frame;
use super::server::{LIMITS, PeerHandler, serve};
use crate::group::tls::PeerTls;

const TIMEOUT: Duration = Duration::from_secs(20);

fn pair(id: u8) -> HotkeyPair {
    HotkeyPair::from_seed(&[id; 32]).unwrap()
}

fn tls(id: u8) -> PeerTls {
    let tls = PeerTls::new(Arc::new(pair(id)), "a", Arc::new(|_| true));
    tls.now_or_never().expect("the key is in this process").unwrap()
}

/// Returns the hotkey of the caller and the frame, and records all callers.
#[derive(Default)]
struct Echo {
    heard: Mutex<Vec<Hotkey>>,
}

#[async_trait]
impl PeerHandler for Echo {
    async fn call(&self, message: Bytes, from: Hotkey) -> Bytes {
        if message.starts_with(b"hang") {
            std::future::pending::<()>().await;
        }
        [&from.as_bytes()[..], &message].concat().into()
    }

    fn heard_from(&self, from: Hotkey) {
        self.heard.lock().push(from);
    }
}

struct Running {
    member: Member,
    echo: Arc<Echo>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<anyhow::Result<()>>,
}

impl Running {
    async fn start(id: u8, address: &str) -> Self {
        Self::start_with(id, address, tls(id)).await
    }

    async fn start_with(id: u8, address: &str, tls: PeerTls) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let member = Member::new(pair(id).hotkey(), listener.local_addr().unwrap().to_string());
        let (echo, stop) = (Arc::new(Echo::default()), CancellationToken::new());
        let store = Arc::new(Store::new(Settings {
            administrator_token: None,
            name: "test".into(),
            client_urls: vec![],
            quota_bytes: 0,
            clients: Clients::Outside,
        }));
        let task = tokio::spawn(serve(listener, tls, None, echo.clone(), store, Handle::current(), stop.clone()));
        Self { member, echo, stop, task }
    }

    async fn stop(self) -> Member {
        self.stop.cancel();
        self.task.await.unwrap().unwrap();
        self.member
    }
}

async fn echo(client: &PeerClient, peer: &Member, message: &[u8]) -> Result<Bytes, TransportError> {
    client.send(peer, Lane::Data, Bytes::copy_from_slice(message), TIMEOUT).await
}

#[tokio::test]
async fn frame_arrives_with_the_hotkey_of_its_sender() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let client = PeerClient::new(tls(1));
    let reply = echo(&client, &server.member, b"frame").await.unwrap();
    assert_eq!((&reply[..32], &reply[32..]), (&pair(1).hotkey().as_bytes()[..], &b"frame"[..]));
    client.ping(&server.member, TIMEOUT).await.unwrap();
    assert_eq!(*server.echo.heard.lock(), vec![pair(1).hotkey(); 2]);
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn both_sides_learn_that_their_clocks_differ() {
    for (minutes, is_rejected) in [(9, false), (60, true)] {
        let ahead = tls(2);
        ahead.issue_ahead(Duration::from_mins(minutes)).await;
        let servers =
            [Running::start(1, "127.0.0.1:0").await, Running::start_with(2, "127.0.0.1:0", ahead.clone()).await];
        for (server, client) in servers.into_iter().zip([ahead, tls(1)]) {
            let answer = PeerClient::new(client).ping(&server.member, TIMEOUT).await;
            let address = server.stop().await.address;
            assert_eq!(answer, if is_rejected { Err(TransportError::Clock { address }) } else { Ok(()) });
        }
    }
}

#[tokio::test]
async fn frames_over_the_size_limit_are_rejected_before_sending() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let client = PeerClient::new(tls(1));
    let reply = echo(&client, &server.member, &vec![7; FRAME_BYTES_MAX - 32]).await.unwrap();
    assert_eq!(reply.len(), FRAME_BYTES_MAX);
    let error = echo(&client, &server.member, &vec![7; FRAME_BYTES_MAX + 1]).await.unwrap_err();
    assert!(matches!(error, TransportError::Malformed { .. }), "{error}");
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn client_reconnects_to_a_restarted_member() {
    // No other test gets the port while the member is stopped.
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let server = Running::start(2, &reserved.local_addr().unwrap().to_string()).await;
    let client = PeerClient::new(tls(1));
    echo(&client, &server.member, b"one").await.unwrap();
    let member = server.stop().await;
    let error = echo(&client, &member, b"two").await.unwrap_err();
    assert!(matches!(error, TransportError::Unreachable { .. }), "{error}");
    let server = Running::start(2, &member.address).await;
    echo(&client, &member, b"three").await.unwrap();
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn client_sends_nothing_to_another_member_at_the_address() {
    let server = Running::start(3, "127.0.0.1:0").await;
    let client = PeerClient::new(tls(1));
    let expected = Member { hotkey: pair(2).hotkey(), ..server.member.clone() };
    let error = echo(&client, &expected, b"secret").await.unwrap_err().to_string();
    assert!(error.contains("answered instead of"), "{error}");
    assert!(server.echo.heard.lock().is_empty());
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn call_ends_at_its_deadline() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let client = PeerClient::new(tls(1));
    client.ping(&server.member, TIMEOUT).await.unwrap();
    let short = Duration::from_millis(50);
    let call = client.send(&server.member, Lane::Control, Bytes::from_static(b"hang"), short);
    let error = call.await.unwrap_err();
    assert!(matches!(error, TransportError::Timeout { .. }), "{error}");
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn silent_connections_do_not_keep_members_out() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let member = PeerClient::new(tls(1));
    member.ping(&server.member, TIMEOUT).await.unwrap();
    let mut silent = vec![];
    for _ in 0..3 * LIMITS.of_address_max {
        silent.push(TcpStream::connect(&server.member.address).await.unwrap());
    }
    PeerClient::new(tls(3)).ping(&server.member, TIMEOUT).await.unwrap();
    member.ping(&server.member, TIMEOUT).await.unwrap();
    drop(member);
    server.stop().await;
}

/// Sends a call that no service has, with the certificate of a hotkey for a group.
async fn call_store(member: &Member, id: u8, group: &str) -> Status {
    let tls = PeerTls::new(Arc::new(pair(id)), group, Arc::new(|_| true)).await.unwrap();
    let mut grpc = tonic::client::Grpc::new(channel(tls.store_client().unwrap(), member.address.clone()));
    match grpc.ready().await {
        Ok(()) => {
            let path = PathAndQuery::from_static("/etcdserverpb.Unknown/Call");
            grpc.unary(Request::new(Bytes::new()), path, RawCodec).await.unwrap_err()
        }
        Err(error) => Status::unavailable(causes(&error)),
    }
}

#[tokio::test]
async fn any_hotkey_of_the_group_reaches_the_store_and_nothing_else() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let refused = call_store(&server.member, 9, "a").await;
    assert!(refused.message().contains("the store does not offer this call"), "{refused:?}");
    let refused = call_store(&server.member, 9, "b").await;
    assert_ne!(refused.code(), Code::Unimplemented, "the certificate is for another group");
    assert!(server.echo.heard.lock().is_empty());
    server.stop().await;
}

#[tokio::test]
async fn hotkeys_that_nobody_knows_share_the_places_of_one_client() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let member = PeerClient::new(tls(1));
    member.ping(&server.member, TIMEOUT).await.unwrap();
    let mut connections = vec![];
    for id in 10..30 {
        let connector = TlsConnector::from(Arc::new(tls(id).store_client().unwrap()));
        connections.push(connect(connector, server.member.address.clone()).await.unwrap());
    }
    let closed = async |mut connection: tokio_rustls::client::TlsStream<TcpStream>| {
        let _ = connection.read_to_end(&mut vec![]).await;
    };
    let mut open: FuturesUnordered<_> = connections.into_iter().map(closed).collect();
    while open.len() > crate::group::store_clients::LIMITS.of_address_max {
        tokio::time::timeout(TIMEOUT, open.next()).await.expect("the surplus connections are closed");
    }
    member.ping(&server.member, TIMEOUT).await.unwrap();
    assert!(open.next().now_or_never().is_none(), "the others stay open");
    drop(open);
    drop(member);
    server.stop().await;
}

#[tokio::test]
async fn client_without_a_certificate_is_rejected() {
    let server = Running::start(2, "127.0.0.1:0").await;
    let mut stream = TcpStream::connect(&server.member.address).await.unwrap();
    stream.write_all(&[0; 12]).await.unwrap();
    assert!(read_frame(&mut stream).await.is_err() && server.echo.heard.lock().is_empty());
    server.stop().await;
}
