//! The connection to a store, with authentication, timeouts and retries.

use std::error::Error;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sidecar_etcd_api::etcdserverpb::AuthenticateRequest;
use sidecar_etcd_api::etcdserverpb::auth_client::AuthClient;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, ConnectError, Request, Status};

use super::refusal::Refusal;
use crate::runtime::log_warning;

/// Pause after the first failed attempt. Each further pause is twice as long, up to the maximum.
pub(super) const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Maximum size of received data that no call has read. Each call also has a limit of its own, so that unread changes of
/// a watch delay no other call.
const UNREAD_BYTES_MAX: u32 = i32::MAX as u32;

/// Interval of pings during open calls. etcd closes a connection that pings more often than every 5 seconds.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Why a call has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum StoreFailure {
    #[error(
        "cannot connect to the store at `{address}` ({cause}): is it running? In a pod, only validators have a store, \
         while they are part of their group"
    )]
    Connect { address: String, cause: String },
    #[error("the store at `{address}` is unavailable ({cause}): retry, but a change may have taken effect already")]
    Lost { address: String, cause: String },
    #[error(
        "the store at `{address}` did not respond within {} s: retry, but a change may have taken effect already",
        after.as_secs_f64()
    )]
    Timeout { address: String, after: Duration },
    /// The store has answered with an error.
    #[error("the store refuses the request: {reason}")]
    Refused { kind: Refusal, reason: String, role: Option<String> },
}

impl StoreFailure {
    pub(super) fn refused(kind: Refusal, reason: &str) -> Self {
        Self::Refused { kind, reason: reason.to_owned(), role: None }
    }

    /// Whether the same request can succeed later.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Lost { .. } | Self::Timeout { .. } => true,
            Self::Refused { kind, .. } => *kind == Refusal::RateLimited,
        }
    }

    /// Converts the reason for which the store has cancelled a watch. It can be a whole gRPC error as text.
    pub(super) fn cancelled(reason: &str) -> Self {
        let reason = reason.split_once(" desc = ").map_or(reason, |(_, description)| description);
        let reason = reason.trim_start_matches("etcdserver: ");
        Self::refused(Refusal::of_message(reason), reason)
    }
}

/// Sends one request.
type Send<Q, A> = fn(Channel, Request<Q>) -> BoxFuture<'static, Result<A, Status>>;

/// What a process has opened.
#[derive(Clone)]
struct Session {
    /// Reconnects after a loss.
    channel: Channel,
    /// Proof of the login.
    token: Option<AsciiMetadataValue>,
}

/// Keeps one connection open for all threads.
pub(super) struct Connection {
    address: String,
    endpoint: Endpoint,
    timeout: Duration,
    login: Option<AuthenticateRequest>,
    /// Id of the process that opened the connection.
    session: Mutex<(u32, Option<Session>)>,
}

impl Connection {
    /// `timeout` is the time limit of a call with all its attempts.
    pub(super) fn new(
        address: String,
        timeout: Duration,
        login: Option<AuthenticateRequest>,
        tls: ClientTlsConfig,
    ) -> Result<Self, tonic::transport::Error> {
        let mut endpoint = Endpoint::from_shared(address.clone())?;
        if address.starts_with("https:") {
            endpoint = endpoint.tls_config(tls)?;
        }
        let endpoint = endpoint
            .connect_timeout(timeout)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .initial_connection_window_size(UNREAD_BYTES_MAX)
            // Late frames of a cancelled call count as errors, and must not add up to a closed connection.
            .http2_max_local_error_reset_streams(None);
        Ok(Self { address, endpoint, timeout, login, session: Mutex::new((std::process::id(), None)) })
    }

    /// Sends a request until the store answers. A request that is not `repeatable` is sent again only if the store
    /// cannot have executed it, as after "too many requests".
    pub(super) async fn call<Q: Clone, A>(
        &self,
        message: Q,
        repeatable: bool,
        send: Send<Q, A>,
    ) -> Result<A, StoreFailure> {
        let deadline = Instant::now() + self.timeout;
        let mut pause = PAUSE;
        loop {
            let attempt = async {
                let Session { channel, token } = self.session().await?;
                let mut request = Request::new(message.clone());
                if let Some(token) = token {
                    request.metadata_mut().insert("token", token);
                }
                // A sidecar holds a request until the rate limit admits it. Its refusal should arrive before the timeout.
                let rate_wait = deadline.saturating_duration_since(Instant::now()).saturating_sub(self.reserve());
                let millis = u64::try_from(rate_wait.as_millis()).unwrap_or(u64::MAX);
                request.metadata_mut().insert("rate-wait-ms", millis.into());
                send(channel, request).await
            };
            let Ok(answer) = timeout_at(deadline, attempt).await else {
                return Err(StoreFailure::Timeout { address: self.address.clone(), after: self.timeout });
            };
            let status = match answer {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            let is_expired = self.login.is_some() && status.code() == Code::Unauthenticated;
            if is_expired {
                self.session.lock().1 = None;
            }
            if status.message() == "etcdserver: too many requests" {
                if Instant::now() + PAUSE + self.reserve() >= deadline {
                    return Err(self.failure(&status));
                }
                sleep(PAUSE).await;
                continue;
            }
            let can_repeat = is_expired || is_unexecuted(&status) || (repeatable && is_lost(&status));
            if !can_repeat || Instant::now() + pause >= deadline {
                return Err(self.failure(&status));
            }
            if pause == PAUSE {
                log_warning(format!("a call to the store at {} is repeated: {}", self.address, cause(&status)));
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    /// The last part of the timeout, in which a call no longer waits for the rate limit, but for its response.
    fn reserve(&self) -> Duration {
        (self.timeout / 10).min(PAUSE_MAX)
    }

    pub(super) fn failure(&self, status: &Status) -> StoreFailure {
        let (address, cause) = (self.address.clone(), cause(status));
        if is_unsent(status) {
            return StoreFailure::Connect { address, cause };
        }
        if is_lost(status) {
            return StoreFailure::Lost { address, cause };
        }
        let text = |name| status.metadata().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let message = status.message().trim_start_matches("etcdserver: ");
        let reason = text("reason").map_or_else(|| message.to_owned(), |reason| format!("{message}: {reason}"));
        StoreFailure::Refused { kind: Refusal::of_message(message), reason, role: text("role") }
    }

    async fn session(&self) -> Result<Session, Status> {
        if let Some(session) = self.own_session() {
            return Ok(session);
        }
        let channel = self.endpoint.connect_lazy();
        let token = match &self.login {
            Some(login) => {
                let response = AuthClient::new(channel.clone()).authenticate(login.clone()).await?;
                Some(response.into_inner().token.parse().map_err(|_| Status::internal("the token is not a text"))?)
            }
            None => None,
        };
        Ok(self.session.lock().1.insert(Session { channel, token }).clone())
    }

    /// The session, if this process has one.
    fn own_session(&self) -> Option<Session> {
        let process = std::process::id();
        let mut session = self.session.lock();
        if session.0 != process {
            // The tasks of the connection run in the parent only.
            std::mem::forget(std::mem::replace(&mut *session, (process, None)));
        }
        session.1.clone()
    }
}

/// Whether the connection has failed, or the store cannot answer now.
pub(super) fn is_lost(status: &Status) -> bool {
    status.source().is_some() || status.code() == Code::Unavailable
}

/// Whether the store cannot have executed a request.
fn is_unexecuted(status: &Status) -> bool {
    is_unsent(status) || status.message() == "etcdserver: no leader"
}

fn is_unsent(status: &Status) -> bool {
    causes(status.source()).any(<dyn Error>::is::<ConnectError>)
}

fn cause(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), innermost)
}

/// The errors around the innermost one contain no details.
pub(super) fn innermost(error: &(dyn Error + 'static)) -> String {
    causes(Some(error)).last().map_or_default(ToString::to_string)
}

fn causes<'a>(error: Option<&'a (dyn Error + 'static)>) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(error, |&cause| cause.source())
}
