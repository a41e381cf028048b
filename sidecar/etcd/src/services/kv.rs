//! The `KV` service.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use sidecar_etcd_api::etcdserverpb::kv_server::Kv;
use sidecar_etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use sidecar_store::ENTRY_COST_MAX;
use sidecar_store::access::{Access, Use};
use sidecar_store::keyspace::{Command, KeyRange, Keyspace, Output, Reply};
use tonic::{Request, Response, Status};

use crate::limits::bandwidth::STEP_BYTES;
use crate::limits::local_memory::Reservation;
use crate::limits::pod_memory::WAITING_BYTES_MIN;
use crate::protocol::change::{Change, check_size};
use crate::protocol::convert::{self, rejection};
use crate::protocol::steps::decode_transaction;
use crate::services::api::Api;
use crate::services::parts::{PART_BYTES, RangeParts};
use crate::store::clients::Caller;

#[tonic::async_trait]
impl Kv for Api {
    type RangeStreamStream = BoxStream<'static, Result<RangeStreamResponse, Status>>;

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        match self.read(request).await? {
            Read::Whole(response) => Ok(Response::new(response)),
            Read::Parts(parts) => {
                let mut response = Response::new(RangeResponse::default());
                response.extensions_mut().insert(parts.into_message().await?);
                Ok(response)
            }
        }
    }

    /// Streams the response of `range` in parts.
    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        let parts = match self.read(request).await? {
            Read::Whole(response) => stream::iter([Ok(response)]).boxed(),
            Read::Parts(parts) => parts.into_stream().boxed(),
        };
        let response = |part| RangeStreamResponse { range_response: Some(part) };
        Ok(Response::new(parts.map_ok(response).boxed()))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.change(request).await
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let mut caller = self.caller(request.metadata()).await?;
        if self.is_administrator(request.metadata()) {
            let DeleteRangeRequest { key, range_end, .. } = request.get_ref();
            let uses = |access| [Use::Keys { access, range: KeyRange::new(&**key, &**range_end) }];
            if self.authorise(&caller, &uses(Access::Delete)).await.is_err() {
                self.authorise(&caller, &uses(Access::Administer)).await?;
                // The group would refuse this deletion from the hotkey, so the store makes it itself.
                caller = None;
            }
        }
        self.change_as(caller, request).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.change(request).await
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        self.change(request).await
    }
}

/// The response to a read.
enum Read {
    Whole(RangeResponse),
    Parts(RangeParts),
}

impl Api {
    async fn read(&self, request: Request<RangeRequest>) -> Result<Read, Status> {
        let (caller, reservation) = (self.caller(request.metadata()).await?, Reservation::of(&request));
        let request = request.into_inner();
        let is_serializable = request.serializable;
        let range = convert::range(request)?;
        let uses = [Use::Keys { access: Access::Read, range: range.range.clone() }];
        if !is_serializable {
            self.0.confirm_read().await?;
        }
        self.admit_read(&caller, &range).await;
        self.start_read().await?;
        // Returns the size of the result, and the result itself if `fits` accepts that size.
        let read = |fits: fn(u64) -> bool| {
            self.read_as(&caller, &uses, |keyspace| {
                let bytes = keyspace.read_bytes(&range);
                (bytes, fits(bytes).then(|| keyspace.range(&range).map_err(rejection)))
            })
        };
        let (bytes, mut output) = read(|bytes| bytes < WAITING_BYTES_MIN)?;
        if output.is_none() {
            self.reserve(&reservation, bytes, bytes.min(PART_BYTES)).await?;
            if bytes <= PART_BYTES {
                // The values can have grown during the wait.
                output = read(|bytes| bytes <= PART_BYTES)?.1;
            }
        }
        self.count_read(bytes);
        let Some(output) = output.transpose()? else { return RangeParts::new(&self.0, &range).map(Read::Parts) };
        let header = self.0.header(output.revision);
        Ok(Read::Whole(convert::range_response(output, header)))
    }

    /// Handles the `Txn` call with a limit on the number of operations. The generated service would decode any number.
    pub(crate) async fn transaction(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = Request::from_parts(metadata, extensions, decode_transaction(message)?);
        Ok(self.txn(request).await?.map(|response| response.encode_to_vec().into()))
    }

    /// Executes a command if the caller has permission.
    pub(crate) async fn change<C: Change>(&self, request: Request<C>) -> Result<Response<C::Response>, Status> {
        let caller = self.caller(request.metadata()).await?;
        self.change_as(caller, request).await
    }

    /// Like [`Self::change`], for a request that has already been counted against a rate limit.
    pub(crate) async fn change_as<C: Change>(
        &self,
        caller: Caller,
        request: Request<C>,
    ) -> Result<Response<C::Response>, Status> {
        let reservation = Reservation::of(&request);
        let mut request = request.into_inner();
        let request_bytes = check_size(&request)?;
        let command = request.take_command()?;
        let uses = command.uses();
        self.count_steps(&caller, uses.len());
        let reply = match command {
            // A read-only transaction needs no log entry.
            Command::Execute(transaction) if transaction.is_read_only() => {
                self.0.confirm_read().await?;
                match transaction.only_read() {
                    Some(read) => self.admit_read(&caller, read).await,
                    None => self.admit_scan(&caller, &uses).await?,
                }
                self.start_read().await?;
                let cost = |keyspace: &Keyspace| keyspace.cost([&transaction], ENTRY_COST_MAX);
                let bytes = self.read_as(&caller, &uses, cost)?;
                self.reserve(&reservation, bytes, bytes).await?;
                self.count_read(bytes + STEP_BYTES * transaction.steps() as u64);
                self.read_as(&caller, &uses, |keyspace| {
                    // The values can have grown during the wait.
                    let bytes = cost(keyspace);
                    self.check_response(bytes, bytes)?;
                    let output = keyspace.execute_read_only(&transaction).map_err(rejection)?;
                    Ok::<_, Status>(Reply { revision: keyspace.revision(), output: Output::Transaction(output) })
                })??
            }
            command => {
                // A full store can still delete.
                if command.adds_data() {
                    self.0.check_space()?;
                }
                if command.transaction().is_some() {
                    self.admit_scan(&caller, &uses).await?;
                }
                self.admit(&caller, &command, request_bytes).await?;
                let bytes = self.0.read(|keyspace| keyspace.cost(command.transaction(), ENTRY_COST_MAX));
                self.reserve(&reservation, bytes, bytes).await?;
                self.0.propose(&caller, command).await?
            }
        };
        let header = self.0.header(reply.revision);
        request.response(reply, header).map(Response::new)
    }
}
