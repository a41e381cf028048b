//! Lets the signers of one account take turns.
//!
//! Two signers that ask for the next index at the same time get the same nonce, and the pool refuses the second
//! extrinsic. So the gateway holds back an account's next index until the previous caller's submission is answered. A
//! turn only saves calls: nothing unsafe follows if it ends too early.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jsonrpsee::ConnectionId;
use parking_lot::Mutex;
use serde_json::Value;
use sidecar_util::AccountId;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{sleep, timeout};

use super::Backend;
use crate::Json;
use crate::error::{self, RpcResult};
use crate::upstream::{Lane, QUEUE_TIMEOUT};
use crate::weak_map::WeakMap;

/// Time that a caller has to sign and submit. Some callers only read the index.
const TURN: Duration = Duration::from_secs(3);

/// The version byte of a signed extrinsic, and the tag of an address that is an account id.
const SIGNED_BY_ACCOUNT: [u8; 2] = [0x84, 0];

/// The next caller gets its index when this is dropped.
pub(super) struct Turn {
    connection: ConnectionId,
    _locks: [OwnedMutexGuard<()>; 2],
}

#[derive(Default)]
pub(super) struct Turns {
    /// A lock for each account, and one for each of its client addresses. An address so has one place in the line of the
    /// account, however many calls it makes.
    locks: WeakMap<([u8; 32], Option<IpAddr>), AsyncMutex<()>>,
    /// The turns that wait for a submission. Each one is owned by its timer.
    open: WeakMap<[u8; 32], Mutex<Option<Arc<Turn>>>>,
}

impl Turns {
    /// Takes over the turn of an extrinsic's signer. The turn then has no time limit.
    pub(super) fn claim(&self, extrinsic: &[u8]) -> Option<Arc<Turn>> {
        // The two low bits give the size of the length prefix.
        let body = extrinsic.get(1 << (extrinsic.first()? & 3)..)?;
        let account = body.strip_prefix(&SIGNED_BY_ACCOUNT)?.first_chunk()?;
        self.open.get(*account).lock().take()
    }

    async fn wait(&self, account: [u8; 32], address: IpAddr, connection: ConnectionId) -> Turn {
        let of_address = self.locks.get((account, Some(address))).lock_owned().await;
        let of_account = self.locks.get((account, None)).lock_owned().await;
        Turn { connection, _locks: [of_account, of_address] }
    }
}

impl Backend {
    /// `system_accountNextIndex`.
    pub(super) async fn next_index(
        &self,
        address: IpAddr,
        connection: ConnectionId,
        params: &[Value],
    ) -> RpcResult<Json> {
        let ticket = Arc::default();
        let ask = self.upstream.read((Lane::Urgent, address), &ticket, "system_accountNextIndex", params);
        let account =
            params.first().and_then(Value::as_str).and_then(|text| AccountId::parse_any("account", text).ok());
        // The node has the error for an invalid account.
        let Some((AccountId(account), _)) = account else { return ask.await };
        let open = self.turns.open.get(account);
        if open.lock().as_ref().is_some_and(|turn| turn.connection == connection) {
            return ask.await;
        }

        let turn = timeout(QUEUE_TIMEOUT, self.turns.wait(account, address, connection)).await.map_err(|_| {
            self.metrics.reject("turn");
            error::busy("too many callers wait for the next index of this account")
        })?;
        let index = ask.await?;
        let turn = Arc::new(turn);
        let own = Arc::downgrade(&turn);
        *open.lock() = Some(turn);
        tokio::spawn(async move {
            sleep(TURN).await;
            open.lock().take_if(|turn| own.ptr_eq(&Arc::downgrade(turn)));
        });
        Ok(index)
    }
}
