//! Makes the signers of an account take turns, so that they do not use the same nonce.
//!
//! Two signers that ask for an account's next index at the same time get the same nonce, and the transaction pool
//! rejects the second extrinsic. The gateway therefore withholds the next index until the previous caller's submission
//! has been answered. Turns only save calls: it is safe for a turn to end too early.
//!
//! The Bittensor SDKs read the index even when their sidecar does the signing, so a sidecar takes over the turn of an
//! SDK at the same address. Otherwise that validator would have to wait for the SDK's turn to expire whenever it sets
//! weights.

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
use crate::error::RpcResult;
use crate::origin::Origin;
use crate::upstream::QUEUE_TIMEOUT;
use crate::weak_map::WeakMap;

/// How long a caller has exclusive use of an account's next nonce, to sign and submit an extrinsic. The time is limited
/// because some callers only read the nonce.
const TURN: Duration = Duration::from_secs(3);

/// The version byte of a signed extrinsic, followed by the tag for an address that is an account ID.
const SIGNED_BY_ACCOUNT: [u8; 2] = [0x84, 0];

/// The kind of caller, recognised by the method name that it uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    /// `account_nextIndex`, which the Bittensor SDKs use.
    Sdk,
    /// `system_accountNextIndex`, which sidecars use.
    Signer,
}

#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) address: IpAddr,
    pub(super) connection: ConnectionId,
    pub(super) client: Client,
}

impl Caller {
    fn signs_for(self, other: Self) -> bool {
        self.address == other.address && self.client == Client::Signer && other.client == Client::Sdk
    }
}

/// One caller's exclusive right to an account's next nonce. Dropping it lets the next caller read the nonce.
pub(super) struct Turn {
    caller: Caller,
    _locks: [OwnedMutexGuard<()>; 2],
}

#[derive(Default)]
pub(super) struct Turns {
    /// One lock per account, and one per account and client address. An address therefore holds only one place in the
    /// account's queue, however many calls it makes.
    locks: WeakMap<([u8; 32], Option<IpAddr>), AsyncMutex<()>>,
    /// For each account, the turn of the caller that has read the nonce but not submitted yet. Each entry is kept alive
    /// by its expiry timer.
    open: WeakMap<[u8; 32], Mutex<Option<Arc<Turn>>>>,
}

impl Turns {
    /// Takes the pending turn (the exclusive right to the next nonce) of the account that signed `extrinsic`. The turn
    /// no longer expires, so other callers wait until it is dropped.
    pub(super) fn claim(&self, extrinsic: &[u8]) -> Option<Arc<Turn>> {
        // The two low bits give the size of the length prefix.
        let body = extrinsic.get(1 << (extrinsic.first()? & 3)..)?;
        let account = body.strip_prefix(&SIGNED_BY_ACCOUNT)?.first_chunk()?;
        self.open.get(*account).lock().take()
    }

    async fn wait(&self, account: [u8; 32], caller: Caller) -> Turn {
        let of_address = self.locks.get((account, Some(caller.address))).lock_owned().await;
        let of_account = self.locks.get((account, None)).lock_owned().await;
        Turn { caller, _locks: [of_account, of_address] }
    }
}

impl Backend {
    /// Handles `system_accountNextIndex` and `account_nextIndex`.
    pub(super) async fn next_index(&self, origin: &Origin, caller: Caller, params: Vec<Value>) -> RpcResult<Json> {
        let account =
            params.first().and_then(Value::as_str).and_then(|text| AccountId::parse_any("account", text).ok());
        let ask = self.read_pool(origin, "system_accountNextIndex", params);
        // Let the subtensor node return the error for an invalid account.
        let Some((AccountId(account), _)) = account else { return ask.await };
        let open = self.turns.open.get(account);
        if open.lock().as_ref().is_some_and(|turn| turn.caller.connection == caller.connection) {
            return ask.await;
        }

        let of_program = open.lock().take_if(|turn| caller.signs_for(turn.caller));
        let turn = match of_program.and_then(Arc::into_inner) {
            Some(turn) => Ok(Turn { caller, ..turn }),
            None => timeout(QUEUE_TIMEOUT, self.turns.wait(account, caller)).await,
        };
        let Ok(turn) = turn else {
            self.metrics.reject("turn");
            return ask.await;
        };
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
