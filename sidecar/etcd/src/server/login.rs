//! Connections that authenticate with a [`Token`] instead of a certificate. They can read and watch.
//!
//! etcd clients send the hotkey as the user name, and the token as the password. The first valid token binds the
//! connection to its hotkey. From then on, the connection has that hotkey's services and limits (`services::external`).

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use sidecar_etcd_api::etcdserverpb::auth_server::{Auth, AuthServer};
use sidecar_etcd_api::etcdserverpb::{
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};
use sidecar_store::token::Token;
use sidecar_util::Hotkey;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Request, Response, Status};
use tower::Service;

use crate::protocol::calls::WATCH;
use crate::protocol::errors::{invalid_token, no_token, not_signed, with_data, wrong_password};
use crate::server::router::Services;
use crate::store::member::Member;

/// Maximum number of calls that a connection may make without a valid token before it is closed. Each open call uses
/// memory.
const ATTEMPTS_MAX: u32 = 16;

/// Maximum size of an authentication request (user name and password), in bytes.
const LOGIN_BYTES_MAX: usize = 1024;

/// The calls that a token allows. The member refuses a transaction with changes, because nobody has signed it.
const READS: [&str; 11] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Txn",
    WATCH,
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
];

/// The services for one connection without a certificate. Clones serve the same connection.
#[derive(Debug, Clone)]
pub struct Login {
    member: Arc<Member>,
    group: Arc<str>,
    close: CancellationToken,
    attempts: Arc<AtomicU32>,
    session: watch::Sender<Option<Session>>,
}

/// The last valid token of a connection.
#[derive(Debug)]
struct Session {
    token: Token,
    /// SHA-256 of the token's text, so that the signature is not verified again when the same token is reused.
    digest: [u8; 32],
    services: Services,
}

impl Login {
    /// Creates the services for one connection, which accept tokens issued for `group`. The caller must close the
    /// connection when `close` is cancelled.
    pub fn new(member: Arc<Member>, group: &str, close: CancellationToken) -> Self {
        Self { member, group: group.into(), close, attempts: Arc::default(), session: watch::Sender::new(None) }
    }

    /// Waits for the first valid token, and returns its hotkey.
    pub async fn hotkey(&self) -> Hotkey {
        self.token().await.hotkey
    }

    /// Waits until the last token has expired. The caller then closes the connection, so that its watches end.
    pub async fn expired(&self) {
        while let seconds @ 1.. = self.token().await.expires_s.saturating_sub(now_s()) {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
    }

    async fn token(&self) -> Token {
        let mut sessions = self.session.subscribe();
        loop {
            if let Some(session) = &*sessions.borrow_and_update() {
                return session.token;
            }
            // Waiting cannot fail, because `self` owns the sender.
            let _ = sessions.changed().await;
        }
    }

    /// Verifies a token, and returns its hotkey and that hotkey's services. On failure, returns the error from
    /// `refusal` with the reason attached.
    fn accept(&self, text: &str, refusal: fn() -> Status) -> Result<(Hotkey, Services), Status> {
        let refuse = |reason: &dyn Display| with_data(refusal(), "reason", &reason.to_string());
        let (digest, now_s) = (Sha256::digest(text).into(), now_s());
        if let Some(known) = &*self.session.borrow()
            && known.digest == digest
            && now_s < known.token.expires_s
        {
            return Ok((known.token.hotkey, known.services.clone()));
        }
        let token = Token::verify(text, &self.group, now_s).map_err(|error| refuse(&error))?;
        let mut accepted = None;
        self.session.send_modify(|session| {
            let session = session.get_or_insert_with(|| {
                let services = Services::for_hotkey(self.member.clone(), token.hotkey, self.close.clone());
                Session { token, digest, services }
            });
            if session.token.hotkey == token.hotkey {
                (session.token, session.digest) = (token, digest);
                accepted = Some((token.hotkey, session.services.clone()));
            }
        });
        accepted.ok_or_else(|| refuse(&"the connection belongs to another hotkey: open one for each hotkey"))
    }

    fn route(&self, request: http::Request<Body>) -> Result<Answer, Status> {
        if self.session.borrow().is_none() && self.attempts.fetch_add(1, Ordering::Relaxed) >= ATTEMPTS_MAX {
            self.close.cancel();
            return Err(no_token());
        }
        if request.uri().path().starts_with("/etcdserverpb.Auth/") {
            return Ok(AuthServer::new(self.clone()).max_decoding_message_size(LOGIN_BYTES_MAX).call(request));
        }
        let text = request.headers().get("token").ok_or_else(no_token)?;
        let (_, mut services) = self.accept(text.to_str().unwrap_or_default(), invalid_token)?;
        if READS.contains(&request.uri().path()) { Ok(services.call(request)) } else { Err(not_signed()) }
    }
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

type Answer = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

impl Service<http::Request<Body>> for Login {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        self.route(request).unwrap_or_else(|refusal| Box::pin(async { Ok(refusal.into_http()) }))
    }
}

#[tonic::async_trait]
impl Auth for Login {
    async fn auth_status(&self, _: Request<AuthStatusRequest>) -> Result<Response<AuthStatusResponse>, Status> {
        Ok(Response::new(AuthStatusResponse { header: Some(self.member.header(0)), enabled: true, auth_revision: 1 }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let AuthenticateRequest { name, password } = request.into_inner();
        let (hotkey, _) = self.accept(&password, wrong_password)?;
        if name.parse() != Ok(hotkey) {
            let reason = format!("the user `{name}` is not the hotkey of the token: use {hotkey}");
            return Err(with_data(wrong_password(), "reason", &reason));
        }
        Ok(Response::new(AuthenticateResponse { header: Some(self.member.header(0)), token: password }))
    }
}
