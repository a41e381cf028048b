//! Substrate's JSON-RPC API, over WebSocket and HTTP on one port.
//!
//! Method names, aliases, parameters, error codes and error messages match those of a Substrate node, because clients
//! depend on them. Methods that only some Substrate nodes offer are included too (`account_nextIndex`,
//! `state_getStorageAt`).

mod author;
mod chain;
mod chain_head;
mod params;
mod server;
mod session;
mod state;
mod system;
mod transaction;

use std::net::SocketAddr;
use std::sync::Arc;

use jsonrpsee::RpcModule;
use jsonrpsee::core::RegisterMethodError;
use jsonrpsee::server::{RandomStringIdProvider, ServerConfig, ServerHandle};
use jsonrpsee::types::ErrorObjectOwned;
use tokio::net::TcpListener;

use crate::node::{BlockError, Node, NodeError, NodeRole};

/// Maximum size of a request. The longest extrinsic in hex fits.
const MAX_REQUEST_BYTES: u32 = 16 * 1024 * 1024;

/// Maximum size of a response. The neurons of a full subnet with weights and bonds fit, in hex.
const MAX_RESPONSE_BYTES: u32 = 64 * 1024 * 1024;

/// Maximum number of open sockets. Python clients open one per object.
const MAX_CONNECTIONS: u32 = 10_000;

/// Maximum number of subscriptions per socket.
const MAX_SUBSCRIPTIONS: u32 = 1024;

/// Maximum number of messages that wait for a slow client, and of open calls, per socket.
const MAX_WAITING_MESSAGES: u32 = 64;

/// Error code of `state_*` and `chain_*` methods, Substrate's `Client error`.
const CLIENT_ERROR: i32 = 4003;

/// The JSON-RPC server cannot start.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the field names are clear")]
pub enum RpcError {
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}: choose another address with {flag}")]
    Listen {
        flag: &'static str,
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    /// Two methods have the same name.
    #[error(transparent)]
    Methods(#[from] RegisterMethodError),
}

/// A running server.
pub struct RpcServer {
    /// Address and port on which the server listens.
    pub address: SocketAddr,
    /// Stops the server, also when dropped.
    pub handle: ServerHandle,
}

/// Starts the server.
///
/// # Errors
/// Returns [`RpcError`] if the address cannot be used.
pub async fn serve(node: Arc<Node>, role: NodeRole, address: SocketAddr) -> Result<RpcServer, RpcError> {
    let flag = if role == NodeRole::Author { "--listen" } else { "--peer-listen" };
    let wrap = |source| RpcError::Listen { flag, address, source };
    let config = ServerConfig::builder()
        .max_request_body_size(MAX_REQUEST_BYTES)
        .max_response_body_size(MAX_RESPONSE_BYTES)
        .max_connections(MAX_CONNECTIONS)
        .max_subscriptions_per_connection(MAX_SUBSCRIPTIONS)
        .set_message_buffer_capacity(MAX_WAITING_MESSAGES)
        .set_id_provider(RandomStringIdProvider::new(16))
        .build();
    let listener = TcpListener::bind(address).await.map_err(wrap)?;
    let address = listener.local_addr().map_err(wrap)?;
    let methods = methods(Arc::clone(&node))?;
    let handle = server::start(listener, node, role, methods.into(), config);
    Ok(RpcServer { address, handle })
}

/// All methods of the server.
///
/// # Errors
/// Returns [`RegisterMethodError`] if two methods have the same name.
pub fn methods(node: Arc<Node>) -> Result<RpcModule<Arc<Node>>, RegisterMethodError> {
    let mut module = RpcModule::new(node);
    chain::register(&mut module)?;
    chain_head::register(&mut module)?;
    state::register(&mut module)?;
    author::register(&mut module)?;
    system::register(&mut module)?;
    transaction::register(&mut module)?;
    let mut names: Vec<String> = module.method_names().map(ToOwned::to_owned).collect();
    names.push("rpc_methods".into());
    names.sort_unstable();
    module.register_method("rpc_methods", move |_, _, _| serde_json::json!({ "methods": names }))?;
    Ok(module)
}

/// Result of a method.
type RpcResult<V> = Result<V, RpcFailure>;

/// An error of a method. A type of this crate, so that the node's errors can implement `Into<RpcFailure>`.
struct RpcFailure(ErrorObjectOwned);

fn client_error(error: impl std::fmt::Display) -> ErrorObjectOwned {
    ErrorObjectOwned::owned(CLIENT_ERROR, format!("Client error: {error}"), None::<()>)
}

impl From<BlockError> for RpcFailure {
    fn from(error: BlockError) -> Self {
        Self(client_error(error))
    }
}

impl From<NodeError> for RpcFailure {
    fn from(error: NodeError) -> Self {
        Self(match error {
            NodeError::Block(error) => client_error(error),
            NodeError::Call(error) => client_error(format!("Execution failed: {error}")),
        })
    }
}

impl From<ErrorObjectOwned> for RpcFailure {
    fn from(error: ErrorObjectOwned) -> Self {
        Self(error)
    }
}

impl From<RpcFailure> for ErrorObjectOwned {
    fn from(failure: RpcFailure) -> Self {
        failure.0
    }
}

impl From<RpcFailure> for jsonrpsee::core::server::ResponsePayload<'static, ()> {
    fn from(failure: RpcFailure) -> Self {
        Self::error(failure.0)
    }
}
