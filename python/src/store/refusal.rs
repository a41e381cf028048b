//! Classifies the store's errors for `StoreError.kind`.
//!
//! etcd's API has no field for this, and several causes share one gRPC code. So, like etcd's own clients, this module
//! compares the message. That also works with etcd itself.

/// Why the store refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Denied,
    Quota,
    Compacted,
    LeaseEnded,
    TooLarge,
    RateLimited,
    Other,
}

/// The start of each known message, without the prefix `etcdserver: `.
const MESSAGES: [(&str, Refusal); 16] = [
    ("permission denied", Refusal::Denied),
    ("authentication failed", Refusal::Denied),
    ("invalid auth token", Refusal::Denied),
    ("user name is empty", Refusal::Denied),
    ("mvcc: database space exceeded", Refusal::Quota),
    ("the caller stores", Refusal::Quota),
    ("the caller has", Refusal::Quota),
    ("too many watches", Refusal::Quota),
    ("mvcc: required revision has been compacted", Refusal::Compacted),
    ("requested lease not found", Refusal::LeaseEnded),
    ("request is too large", Refusal::TooLarge),
    ("grpc: received message larger than max", Refusal::TooLarge),
    ("too many operations in txn request", Refusal::TooLarge),
    ("the response needs", Refusal::TooLarge),
    ("the transaction returns or copies", Refusal::TooLarge),
    ("too many requests", Refusal::RateLimited),
];

impl Refusal {
    pub(super) fn of_message(message: &str) -> Self {
        let known = MESSAGES.iter().find(|(start, _)| message.starts_with(start));
        known.map_or(Self::Other, |(_, refusal)| *refusal)
    }

    /// The value of `StoreError.kind`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Quota => "quota",
            Self::Compacted => "compacted",
            Self::LeaseEnded => "lease_ended",
            Self::TooLarge => "too_large",
            Self::RateLimited => "rate_limited",
            Self::Other => "other",
        }
    }
}
