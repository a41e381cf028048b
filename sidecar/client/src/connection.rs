//! An HTTP/1 connection that is used for a single request.

use std::error::Error;
use std::pin::{Pin, pin};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::{Address, ClientError};

type Connection = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A connection for one request and its response. It has no background task, so it makes progress only while a method
/// such as [`Self::run`] is awaited.
pub(crate) struct Exchange {
    address: Address,
    sender: SendRequest<Full<Bytes>>,
    /// The future that drives the connection. `None` once the connection has ended.
    connection: Option<Connection>,
}

impl Exchange {
    pub(crate) async fn open(address: &Address) -> Result<Self, ClientError> {
        let refused =
            |cause: std::io::Error| ClientError::Connect { address: address.clone(), cause: cause.to_string() };
        let (sender, connection) = match address {
            Address::Socket(path) => handshake(UnixStream::connect(path).await.map_err(refused)?).await,
            Address::Url { host, .. } => handshake(TcpStream::connect(host).await.map_err(refused)?).await,
        }
        .map_err(|cause| broken(address, &cause))?;
        Ok(Self { address: address.clone(), sender, connection: Some(connection) })
    }

    pub(crate) async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, ClientError> {
        let response = self.sender.send_request(request);
        drive(&mut self.connection, response).await.map_err(|cause| broken(&self.address, &cause))
    }

    /// Drives the connection until `work` completes. Use it to read the response body.
    ///
    /// # Cancel safety
    /// As cancel safe as `work`.
    pub(crate) async fn run<T>(&mut self, work: impl Future<Output = T>) -> T {
        drive(&mut self.connection, work).await
    }

    pub(crate) fn broken(&self, cause: &(dyn Error + 'static)) -> ClientError {
        broken(&self.address, cause)
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }
}

async fn handshake<S>(stream: S) -> hyper::Result<(SendRequest<Full<Bytes>>, Connection)>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Connection errors can be ignored here, because the response reports them too.
    Ok((sender, Box::pin(async move { drop(connection.await) })))
}

async fn drive<T>(connection: &mut Option<Connection>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if let Some(running) = connection {
        tokio::select! {
            done = &mut work => return done,
            () = running => {}
        }
        *connection = None;
    }
    // The connection has ended, but the response may already be complete.
    work.await
}

/// Builds a `ClientError::Broken` from the innermost cause of `error`, because the outer errors contain no details.
fn broken(address: &Address, error: &(dyn Error + 'static)) -> ClientError {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    ClientError::Broken { address: address.clone(), cause: cause.to_string() }
}
