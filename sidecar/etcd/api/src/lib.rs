//! Messages, clients and services of etcd's API, generated from `proto/` by `make generate-etcd`.

#![expect(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]

mod codec;
/// Requests, responses, clients and services.
pub mod etcdserverpb;
/// Keys and events.
pub mod mvccpb;
