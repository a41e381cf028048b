//! Lists and deletes keys through etcd's API, for images without `etcdctl`.

use std::time::Duration;

use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use sidecar_store::keyspace::KeyRange;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::connect;

/// Maximum number of keys in a page. Pages contain no values, because the client shares the sidecar's memory limit.
const PAGE_KEYS: i64 = 256;

/// Time limit of each request. It is longer than the store's own wait for a leader or for the caller's rate limit.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A client for the keys of a store. Each method returns the store's error if the store refuses the request.
#[derive(Debug)]
pub struct KeysClient(KvClient<Channel>);

/// A key, without its value.
#[derive(Debug)]
pub struct ListedKey {
    /// Name of the key.
    pub key: Vec<u8>,
    /// Revision of its last change.
    pub revision: i64,
}

#[expect(clippy::missing_errors_doc, reason = "the type describes the errors of all methods")]
impl KeysClient {
    /// Connects to `unix:///PATH` or `http://HOST:PORT`.
    pub async fn connect(address: &str) -> Result<Self, Status> {
        Ok(Self(KvClient::new(connect(address).await?).max_decoding_message_size(usize::MAX)))
    }

    /// Returns the next keys of a range after the key `after`. An empty page is the end.
    pub async fn page(&mut self, range: &KeyRange, after: Option<&[u8]>) -> Result<Vec<ListedKey>, Status> {
        let (first, range_end) = range.clone().into_parts();
        let key = after.map_or(first, |after| [after, &[0]].concat());
        let mut request = RangeRequest { key, range_end, limit: PAGE_KEYS, keys_only: true, ..RangeRequest::default() };
        loop {
            match in_time(self.0.range(request.clone())).await {
                // Long keys can make a page exceed the response size limit, so retry with fewer keys.
                Err(status) if status.code() == Code::ResourceExhausted && request.limit > 1 => request.limit /= 2,
                response => {
                    let entries = response?.kvs.into_iter();
                    return Ok(entries
                        .map(|entry| ListedKey { key: entry.key, revision: entry.mod_revision })
                        .collect());
                }
            }
        }
    }

    /// Returns the size of a key's current value, or `None` if the key does not exist.
    pub async fn value_bytes(&mut self, key: &[u8]) -> Result<Option<usize>, Status> {
        let request = RangeRequest { key: key.to_vec(), serializable: true, ..RangeRequest::default() };
        Ok(in_time(self.0.range(request)).await?.kvs.first().map(|entry| entry.value.len()))
    }

    /// Returns the number of keys in a range.
    pub async fn count(&mut self, range: &KeyRange) -> Result<i64, Status> {
        let (key, range_end) = range.clone().into_parts();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        Ok(in_time(self.0.range(request)).await?.count)
    }

    /// Deletes all keys in a range, and returns their number.
    pub async fn delete(&mut self, range: &KeyRange) -> Result<i64, Status> {
        let (key, range_end) = range.clone().into_parts();
        Ok(in_time(self.0.delete_range(DeleteRangeRequest { key, range_end, prev_kv: false })).await?.deleted)
    }
}

async fn in_time<T>(request: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    match timeout(TIMEOUT, request).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("the store did not respond within {} s", TIMEOUT.as_secs()))),
    }
}
