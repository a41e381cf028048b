//! Rate limits of the signer.

use std::collections::BTreeMap;
use std::time::Duration;

use sidecar_peer::handshake::UnixTime;
use sidecar_peer::limits::{self, Buckets};

use super::{Moment, Operation, Rates};

/// Maximum number of clients with their own rate limits. A client is a container, or one subnet of a remote signer's
/// client. Any further clients share one limit.
const CLIENTS_MAX: usize = 1024;

/// Rate limiters for each client's operations, and for logging refusals.
pub(super) struct Limits {
    pub(super) rates: Rates,
    pub(super) operations: BTreeMap<Operation, Buckets<u64>>,
    refusals: Buckets<&'static str>,
}

impl Limits {
    pub(super) fn new(rates: Rates, has_wallet: bool) -> Self {
        let buckets = |operation: Operation| {
            let rate = rates.of(operation, has_wallet);
            let rate = limits::Rate::every(rate.every(), rate.burst);
            (operation, Buckets::new(rate, rate, CLIENTS_MAX))
        };
        // A client that repeats a rejected request at once must not fill the log.
        let line = limits::Rate::every(Duration::from_mins(1), 1);
        let operations = Operation::ALL.into_iter().map(buckets).collect();
        Self { rates, operations, refusals: Buckets::new(line, line, 64) }
    }

    /// Charges one operation to the client's rate limit. If the limit is exhausted, returns how long the client must
    /// wait.
    pub(super) fn take(&self, client: u64, operation: Operation, now: Moment) -> Result<(), Duration> {
        let boot = UnixTime::from_nanos(u64::try_from(now.boot.as_nanos()).unwrap_or(u64::MAX));
        self.operations[&operation].take(client, boot)
    }

    pub(super) fn is_new(&self, reason: &'static str) -> bool {
        self.refusals.take(reason, UnixTime::now()).is_ok()
    }
}
