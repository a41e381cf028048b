//! The service `KV`.

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use sidecar_etcd_api::etcdserverpb::kv_server::Kv;
use sidecar_etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use sidecar_store::access::{Access, Use};
use sidecar_store::keyspace::{Command, Keyspace, Output, Reply};
use tonic::{Request, Response, Status};

use crate::limits::local_memory::{self, Reservation};
use crate::protocol::change::{Change, check_size};
use crate::protocol::convert::{self, rejection};
use crate::services::api::Api;
use crate::services::parts::{PART_BYTES, RangeParts};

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
            Read::Parts(parts) => stream::iter(parts).boxed(),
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
        self.change(request).await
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
        self.admit_scan(&caller, &uses).await?;
        let read = |keyspace: &Keyspace| keyspace.range(&range).map_err(rejection);
        let small = self.read_as(&caller, &uses, |keyspace| {
            let bytes = keyspace.read_bytes(&range);
            if local_memory::is_large(bytes) { Ok(Err(bytes)) } else { read(keyspace).map(Ok) }
        })??;
        let output = match small {
            Ok(output) => output,
            Err(bytes) => {
                self.reserve(&reservation, bytes, bytes.min(PART_BYTES)).await?;
                if bytes > PART_BYTES {
                    return RangeParts::new(&self.0, &range).map(Read::Parts);
                }
                self.read_as(&caller, &uses, read)??
            }
        };
        let header = self.0.header(output.revision);
        Ok(Read::Whole(convert::range_response(output, header)))
    }

    /// Executes a command if the caller has the rights.
    pub(crate) async fn change<C: Change>(&self, request: Request<C>) -> Result<Response<C::Response>, Status> {
        let (caller, reservation) = (self.caller(request.metadata()).await?, Reservation::of(&request));
        let mut request = request.into_inner();
        check_size(&request)?;
        let command = request.take_command()?;
        let uses = command.uses();
        self.count_steps(&caller, uses.len());
        let reply = match command {
            // It needs no log entry.
            Command::Execute(transaction) if transaction.is_read_only() => {
                self.0.confirm_read().await?;
                self.admit_scan(&caller, &uses).await?;
                let bytes = self.0.read(|keyspace| keyspace.output_bytes(&transaction));
                self.reserve(&reservation, bytes, bytes).await?;
                self.read_as(&caller, &uses, |keyspace| {
                    let output = keyspace.execute_read_only(&transaction).map_err(rejection)?;
                    Ok::<_, Status>(Reply { revision: keyspace.revision(), output: Output::Transaction(output) })
                })??
            }
            command => {
                // A full store can still delete.
                if command.adds_data() {
                    self.0.check_space()?;
                }
                if let Command::Execute(transaction) = &command {
                    self.admit_scan(&caller, &uses).await?;
                    let bytes = self.0.read(|keyspace| keyspace.output_bytes(transaction));
                    self.reserve(&reservation, bytes, bytes).await?;
                }
                if caller.is_some() {
                    self.authorise(&caller, &uses).await?;
                }
                self.0.propose(&caller, command).await?
            }
        };
        let header = self.0.header(reply.revision);
        request.response(reply, header).map(Response::new)
    }
}
