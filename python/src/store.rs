//! Client for the validators' store, or for any etcd server. `connection` sends requests, `watch` follows changes,
//! `changes` hands them to Python, and `lease` renews leases.

mod changes;
mod connection;
mod lease;
mod refusal;
mod watch;

use std::sync::Arc;

use pyo3::prelude::*;
use sidecar_etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use sidecar_etcd_api::etcdserverpb::request_op::Request;
use sidecar_etcd_api::etcdserverpb::response_op::Response;
use sidecar_etcd_api::etcdserverpb::{
    AuthenticateRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
    TxnResponse,
};
use sidecar_etcd_api::mvccpb::KeyValue;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

pub(crate) use self::changes::StoreWatch;
pub(crate) use self::connection::StoreFailure;
use self::connection::{Connection, innermost};
pub(crate) use self::lease::StoreLease;
use self::watch::Watch;
use crate::call::Call;
use crate::errors::{ArgumentError, of_store};
use crate::exit;
use crate::sidecar::duration;

/// Key, value, revision, revision of the creation, version and lease.
type EntryFields = (Vec<u8>, Vec<u8>, i64, i64, i64, Option<i64>);

/// The entries that an operation has read, and the number of keys that it has deleted or counted.
type OperationResult = (Vec<EntryFields>, i64);

/// Whether a transaction's conditions were true, the revision of the store, and the result of each operation.
type Outcome = (bool, i64, Vec<OperationResult>);

/// Operation of a transaction. The classes in `mycelium.store` have the same fields. `end` is the key after the last
/// one of a range, and empty for a single key.
#[derive(FromPyObject)]
enum Operation {
    Put {
        key: Vec<u8>,
        value: Vec<u8>,
        lease: i64,
    },
    Get {
        key: Vec<u8>,
        end: Vec<u8>,
        limit: i64,
        revision: i64,
        descending: bool,
        keys_only: bool,
        /// Whether to return only the number of keys.
        #[pyo3(attribute("_count_only"))]
        count_only: bool,
        /// Whether to sort by the revision of the creation, instead of by key.
        #[pyo3(attribute("_by_age"))]
        by_age: bool,
        /// Leaves out the keys that were created after this revision, unless it is 0.
        #[pyo3(attribute("_created_until"))]
        created_until: i64,
    },
    Delete {
        key: Vec<u8>,
        end: Vec<u8>,
    },
}

/// Condition of a transaction.
#[derive(FromPyObject)]
struct Condition {
    key: Vec<u8>,
    field: String,
    operator: String,
    value: ConditionValue,
}

#[derive(FromPyObject)]
enum ConditionValue {
    Number(i64),
    Bytes(Vec<u8>),
}

/// Client for a store. Threads can share it.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct StoreClient(Arc<Connection>);

#[pymethods]
impl StoreClient {
    /// `timeout` is in seconds and covers a whole call. The first call connects. `ca` is a certificate authority, which
    /// replaces those of the system, and `identity` the certificate and the key of the client, all as PEM.
    #[new]
    fn new(
        address: &str,
        timeout: f64,
        login: Option<(String, String)>,
        ca: Option<Vec<u8>>,
        identity: Option<(Vec<u8>, Vec<u8>)>,
    ) -> PyResult<Self> {
        let login = login.map(|(name, password)| AuthenticateRequest { name, password });
        let mut tls = ClientTlsConfig::new();
        tls = match ca {
            Some(ca) => tls.ca_certificate(Certificate::from_pem(ca)),
            None => tls.with_enabled_roots(),
        };
        if let Some((certificate, key)) = identity {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        let connection = Connection::new(address.to_owned(), duration(timeout)?, login, tls).map_err(|error| {
            ArgumentError::new_err(format!(
                "address: `{address}` cannot be used ({}): use an address such as http://127.0.0.1:2379, and PEM files \
                 with certificates",
                innermost(&error)
            ))
        })?;
        Ok(Self(Arc::new(connection)))
    }

    /// Executes `then` if all conditions are true, and else `otherwise`.
    fn execute(&self, when: Vec<Condition>, then: Vec<Operation>, otherwise: Vec<Operation>) -> PyResult<Call> {
        let sent = send(self.0.clone(), transaction(when, then, otherwise)?);
        Ok(call(async move {
            let response = sent.await?;
            let revision = response.header.map_or(0, |header| header.revision);
            Ok(outcome(response, revision))
        }))
    }

    /// Like `execute`, but returns `None` and runs neither branch unless all conditions in `guard` are true.
    fn execute_guarded(
        &self,
        guard: Vec<Condition>,
        when: Vec<Condition>,
        then: Vec<Operation>,
        otherwise: Vec<Operation>,
    ) -> PyResult<Call> {
        let nested = RequestOp { request: Some(Request::RequestTxn(transaction(when, then, otherwise)?)) };
        let guarded = TxnRequest { success: vec![nested], ..transaction(guard, Vec::new(), Vec::new())? };
        let sent = send(self.0.clone(), guarded);
        Ok(call(async move {
            let mut response = sent.await?;
            let revision = response.header.map_or(0, |header| header.revision);
            match response.responses.pop().and_then(|operation| operation.response) {
                Some(Response::ResponseTxn(nested)) => Ok(Some(outcome(nested, revision))),
                _ => Ok(None),
            }
        }))
    }

    /// Requests a lease of `ttl` seconds.
    fn grant_lease(&self, ttl: i64) -> Call {
        call(StoreLease::grant(self.0.clone(), ttl))
    }

    /// Starts to follow the changes of a range after a revision, or from now on, for `deadline` seconds. Does not wait
    /// for the store.
    fn watch(&self, key: Vec<u8>, end: Vec<u8>, after: Option<i64>, deadline: f64) -> PyResult<StoreWatch> {
        StoreWatch::start(Watch::new(self.0.clone(), key, end, after), deadline)
    }
}

async fn send(connection: Arc<Connection>, request: TxnRequest) -> Result<TxnResponse, StoreFailure> {
    let is_repeatable = is_read_only(&request);
    let sent = connection.call(request, is_repeatable, |channel, request| {
        Box::pin(async move { KvClient::new(channel).max_decoding_message_size(usize::MAX).txn(request).await })
    });
    Ok(sent.await?.into_inner())
}

/// Returns a call that raises the failure of `work` as a `StoreError`.
fn call<T>(work: impl Future<Output = Result<T, StoreFailure>> + Send + 'static) -> Call
where
    T: for<'py> IntoPyObject<'py> + Send + 'static,
{
    Call::new(work, |py, result| result.map_err(|failure| failed(py, failure)))
}

fn failed(py: Python<'_>, failure: StoreFailure) -> PyErr {
    exit::exception(py, || of_store(py, failure))
}

fn transaction(when: Vec<Condition>, then: Vec<Operation>, otherwise: Vec<Operation>) -> PyResult<TxnRequest> {
    Ok(TxnRequest {
        compare: when.into_iter().map(comparison).collect::<PyResult<_>>()?,
        success: then.into_iter().map(request).collect(),
        failure: otherwise.into_iter().map(request).collect(),
    })
}

fn is_read_only(transaction: &TxnRequest) -> bool {
    transaction.success.iter().chain(&transaction.failure).all(|operation| match &operation.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        _ => false,
    })
}

fn outcome(response: TxnResponse, revision: i64) -> Outcome {
    (response.succeeded, revision, response.responses.into_iter().map(result).collect())
}

fn request(operation: Operation) -> RequestOp {
    let request = match operation {
        Operation::Put { key, value, lease } => {
            Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
        }
        Operation::Get { key, end, limit, revision, descending, keys_only, count_only, by_age, created_until } => {
            Request::RequestRange(RangeRequest {
                key,
                range_end: end,
                limit,
                revision,
                sort_order: match (descending, by_age) {
                    (true, _) => SortOrder::Descend,
                    // Without an order, etcd applies the limit before it sorts.
                    (false, true) => SortOrder::Ascend,
                    (false, false) => SortOrder::None,
                }
                .into(),
                sort_target: if by_age { SortTarget::Create } else { SortTarget::Key }.into(),
                keys_only,
                count_only,
                skip_count: !count_only,
                max_create_revision: created_until,
                ..RangeRequest::default()
            })
        }
        Operation::Delete { key, end } => {
            Request::RequestDeleteRange(DeleteRangeRequest { key, range_end: end, prev_kv: false })
        }
    };
    RequestOp { request: Some(request) }
}

fn comparison(Condition { key, field, operator, value }: Condition) -> PyResult<Compare> {
    let result = match &*operator {
        "==" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        "<" => CompareResult::Less,
        ">" => CompareResult::Greater,
        _ => return Err(ArgumentError::new_err(format!("operator: `{operator}` is unknown: use ==, !=, < or >"))),
    };
    let (target, value) = match (&*field, value) {
        ("value", ConditionValue::Bytes(value)) => (CompareTarget::Value, TargetUnion::Value(value)),
        ("revision", ConditionValue::Number(value)) => (CompareTarget::Mod, TargetUnion::ModRevision(value)),
        ("create_revision", ConditionValue::Number(value)) => {
            (CompareTarget::Create, TargetUnion::CreateRevision(value))
        }
        ("version", ConditionValue::Number(value)) => (CompareTarget::Version, TargetUnion::Version(value)),
        ("lease", ConditionValue::Number(value)) => (CompareTarget::Lease, TargetUnion::Lease(value)),
        _ => {
            return Err(ArgumentError::new_err(format!(
                "field: `{field}` cannot be compared with this value: compare value with a text, and revision, \
                 create_revision, version or lease with a number"
            )));
        }
    };
    Ok(Compare { result: result.into(), target: target.into(), key, range_end: Vec::new(), target_union: Some(value) })
}

fn result(response: ResponseOp) -> OperationResult {
    match response.response {
        Some(Response::ResponseRange(read)) => (read.kvs.into_iter().map(entry).collect(), read.count),
        Some(Response::ResponseDeleteRange(done)) => (Vec::new(), done.deleted),
        _ => (Vec::new(), 0),
    }
}

fn entry(entry: KeyValue) -> EntryFields {
    let KeyValue { key, value, create_revision, mod_revision, version, lease } = entry;
    (key, value, mod_revision, create_revision, version, (lease != 0).then_some(lease))
}
