//! [`Session`]: a connection's open resources, apart from ordinary subscriptions. It ends with the connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use jsonrpsee::server::Extensions;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::chain_head::Follow;
use crate::node::NodeRole;

/// Maximum number of `chainHead_v1_follow` subscriptions per connection. The specification requires at least 2.
pub(super) const MAX_FOLLOWS: usize = 4;

/// State of a connection, which its methods share.
#[derive(Default)]
pub(super) struct Session {
    /// The node whose pool the connection uses.
    pub(super) role: NodeRole,
    /// `chainHead_v1_follow` subscriptions by id. Empty for those that the client does not know yet.
    pub(super) follows: Mutex<HashMap<String, Option<Arc<Follow>>>>,
    /// Extrinsics of `transaction_v1_broadcast` by operation id.
    pub(super) broadcasts: Mutex<HashMap<String, AbortOnDrop>>,
    pub(super) last_broadcast: AtomicU64,
}

impl Session {
    /// The session of a request. Requests without a connection, which only tests send, have an empty one.
    pub(super) fn of(extensions: &Extensions) -> Arc<Self> {
        extensions.get::<Arc<Self>>().cloned().unwrap_or_default()
    }

    /// Adds a `chainHead_v1_follow` subscription. Returns false if the connection has the maximum number.
    pub(super) fn take_place(&self, id: &str) -> bool {
        let mut follows = self.follows.lock();
        // The task of a closed subscription may end later, but its place is free.
        follows.retain(|_, follow| follow.as_ref().is_none_or(|follow| !follow.is_closed()));
        let is_free = follows.len() < MAX_FOLLOWS;
        if is_free {
            follows.insert(id.to_owned(), None);
        }
        is_free
    }
}

/// A task that ends when its owner forgets it.
pub(super) struct AbortOnDrop(pub(super) AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
