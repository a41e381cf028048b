//! Lists and deletes keys through etcd's API, for images without `etcdctl`.

use std::time::Duration;

use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use sidecar_store::keyspace::KeyRange;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::{connect, with_token};

/// Maximum number of keys in a page.
const PAGE_KEYS: i64 = 1024;
/// Maximum size of a page, because the client shares the sidecar's memory limit. The largest value fits.
const PAGE_BYTES_MAX: usize = 4 << 20;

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
    /// Size of its value, in bytes.
    pub size: usize,
}

#[expect(clippy::missing_errors_doc, reason = "the type describes the errors of all methods")]
impl KeysClient {
    /// Connects to `unix:///PATH` or `http://HOST:PORT`.
    pub async fn connect(address: &str) -> Result<Self, Status> {
        Ok(Self(KvClient::new(connect(address).await?).max_decoding_message_size(PAGE_BYTES_MAX)))
    }

    /// Returns the next keys of a range after the key `after`. An empty page is the end.
    pub async fn page(&mut self, range: &KeyRange, after: Option<&[u8]>) -> Result<Vec<ListedKey>, Status> {
        let (first, range_end) = range.clone().into_parts();
        let key = after.map_or(first, |after| [after, &[0]].concat());
        let mut request =
            RangeRequest { key, range_end, limit: PAGE_KEYS, skip_count: true, ..RangeRequest::default() };
        loop {
            match in_time(self.0.range(request.clone())).await {
                // The page exceeds the store's limit or this client's, so retry with fewer keys.
                Err(status)
                    if matches!(status.code(), Code::ResourceExhausted | Code::OutOfRange) && request.limit > 1 =>
                {
                    request.limit = (request.limit / 4).max(1);
                }
                response => {
                    let entries = response?.kvs.into_iter();
                    return Ok(entries.map(|entry| ListedKey { key: entry.key, size: entry.value.len() }).collect());
                }
            }
        }
    }

    /// Returns the number of keys in a range.
    pub async fn count(&mut self, range: &KeyRange) -> Result<i64, Status> {
        let (key, range_end) = range.clone().into_parts();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        Ok(in_time(self.0.range(request)).await?.count)
    }

    /// Deletes all keys in a range, and returns their number. `token` is the administrator's.
    pub async fn delete(&mut self, range: &KeyRange, token: Option<&str>) -> Result<i64, Status> {
        let (key, range_end) = range.clone().into_parts();
        let request = with_token(DeleteRangeRequest { key, range_end, prev_kv: false }, token);
        Ok(in_time(self.0.delete_range(request)).await?.deleted)
    }
}

async fn in_time<T>(request: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    match timeout(TIMEOUT, request).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("the store did not respond within {} s", TIMEOUT.as_secs()))),
    }
}
