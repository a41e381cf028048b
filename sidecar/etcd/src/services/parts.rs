//! Streams large reads in parts. Each part is read from the history only after the client has received the previous
//! part, so the whole response is never in memory.

use std::sync::Arc;

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use prost::Message as _;
use sidecar_consensus::Hold;
use sidecar_etcd_api::etcdserverpb::RangeResponse;
use sidecar_store::keyspace::{KeyspaceError, Range, RangeReader};
use tonic::Status;
use tonic::body::Body;

use crate::protocol::convert::{key_value, range_response, rejection};
use crate::store::member::Member;

/// Size of keys and values at which a part of a large range response ends, in bytes. Smaller responses are not split.
pub(crate) const PART_BYTES: u64 = 512 * 1024;

/// The parts of a response. Only the last part has the header, `more` and `count`.
#[derive(Clone)]
pub(crate) struct RangeParts {
    member: Arc<Member>,
    _hold: Arc<Hold>,
    reader: RangeReader,
    /// The header, `more` and `count` for the last part. `None` once that part has been returned, or after an error.
    end: Option<RangeResponse>,
}

impl RangeParts {
    pub(crate) fn new(member: &Arc<Member>, range: &Range) -> Result<Self, Status> {
        let (hold, reader) = member.read_range(range)?;
        let end = range_response(reader.output.clone(), member.header(reader.output.revision));
        Ok(Self { member: member.clone(), _hold: hold, reader, end: Some(end) })
    }

    /// Reads each part when there is memory for it.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<RangeResponse, Status>> {
        stream::unfold(self, async |mut parts| {
            parts.end.as_ref()?;
            parts.member.pod_memory.until_room().await;
            Some((parts.next()?, parts))
        })
    }

    /// Streams all parts as a single gRPC message. This works because protobuf fields may repeat and come in any order.
    pub(crate) async fn into_message(self) -> Result<EncodedBody, Status> {
        let sizes = self.clone().map(|part| part.map(|part| part.encoded_len()));
        let size = tokio::task::spawn_blocking(|| sizes.sum::<Result<usize, Status>>()).await;
        let size = u32::try_from(size.map_err(|error| Status::internal(error.to_string()))??);
        let size = size.map_err(|_| Status::resource_exhausted("the response is too large: use `limit`"))?;
        // Send the prefix together with the first part. A frame with only the prefix could wait for the client, and the
        // call would keep its reservation while almost none of its memory is counted.
        let mut prefix = [&[0], &size.to_be_bytes()[..]].concat();
        let parts = self.into_stream().map_ok(move |part| {
            let mut bytes = std::mem::take(&mut prefix);
            bytes.reserve_exact(part.encoded_len());
            part.encode_raw(&mut bytes);
            Frame::data(bytes.into())
        });
        let status = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
        let frames = parts.chain(stream::iter([Ok(Frame::trailers(status))]));
        Ok(EncodedBody::new(Body::new(StreamBody::new(frames))))
    }
}

impl Iterator for RangeParts {
    type Item = Result<RangeResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        self.end.as_ref()?;
        let (mut kvs, mut bytes) = (Vec::new(), 0);
        let read = self.member.read(|keyspace| {
            while bytes < PART_BYTES
                && let Some(entry) = self.reader.next_key(keyspace)?
            {
                bytes += (entry.key.len() + entry.value.len()) as u64;
                kvs.push(key_value(entry));
            }
            Ok::<_, KeyspaceError>(())
        });
        if let Err(error) = read {
            self.end = None;
            return Some(Err(rejection(error)));
        }
        let end = if self.reader.is_empty() { self.end.take() } else { None };
        Some(Ok(RangeResponse { kvs, ..end.unwrap_or_default() }))
    }
}

/// The body of a response whose messages are encoded in parts. It replaces the body that the generated service creates.
#[derive(Clone)]
pub(crate) struct EncodedBody(Arc<Mutex<Option<Body>>>);

impl EncodedBody {
    pub(crate) fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(Some(body))))
    }

    /// Replaces the body of a response with the `EncodedBody` in its extensions, if there is one.
    pub(crate) fn put_into(response: &mut http::Response<Body>) {
        if let Some(Self(body)) = response.extensions_mut().remove()
            && let Some(body) = body.lock().take()
        {
            *response.body_mut() = body;
        }
    }
}
