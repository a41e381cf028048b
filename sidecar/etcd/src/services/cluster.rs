//! The `Cluster` and `Maintenance` services, which report on the member and handle backups and restores.

use futures::stream::{self, Iter};
use sidecar_etcd_api::etcdserverpb::alarm_request::AlarmAction;
use sidecar_etcd_api::etcdserverpb::cluster_server::Cluster;
use sidecar_etcd_api::etcdserverpb::maintenance_server::Maintenance;
use sidecar_etcd_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, HashKvRequest,
    HashKvResponse, MemberListRequest, MemberListResponse, SnapshotRequest, SnapshotResponse, StatusRequest,
    StatusResponse,
};
use sidecar_store::ReplicatedState;
use sidecar_store::access::{Access, Use};
use sidecar_store::keyspace::{Hash, KeyRange, Keyspace};
use tonic::{Request, Response, Status, Streaming};

use crate::protocol::calls::REPLACE;
use crate::protocol::convert::rejection;
use crate::services::api::Api;
use crate::store::member::Position;

/// The etcd version that the store reports and behaves like. kube-apiserver uses some calls only if the version is
/// recent enough.
const ETCD_VERSION: &str = "3.7.0";

/// Returns the action of accessing all keys, for a permission check.
pub(crate) fn all(access: Access) -> Use {
    Use::Keys { access, range: KeyRange::prefix([]) }
}

#[tonic::async_trait]
impl Cluster for Api {
    async fn member_list(&self, request: Request<MemberListRequest>) -> Result<Response<MemberListResponse>, Status> {
        self.caller(request.metadata()).await?;
        Ok(Response::new(MemberListResponse { header: Some(self.0.header(0)), members: self.0.members() }))
    }
}

#[tonic::async_trait]
impl Maintenance for Api {
    type SnapshotStream = Iter<Box<dyn Iterator<Item = Result<SnapshotResponse, Status>> + Send>>;

    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        self.caller(request.metadata()).await?;
        if request.get_ref().action == i32::from(AlarmAction::Activate) {
            return Err(Status::unimplemented("the store raises alarms by itself"));
        }
        // An alarm clears by itself when there is space again, so there is nothing to deactivate.
        let alarm = |member_id| AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
        let alarms = self.0.full_members().into_iter().map(alarm).collect();
        Ok(Response::new(AlarmResponse { header: Some(self.0.header(0)), alarms }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.caller(request.metadata()).await?;
        let (revision, bytes, data) =
            self.0.read(|keyspace| (keyspace.revision(), keyspace.bytes(), keyspace.data_bytes()));
        let Position { term, leader, last_index, applied_index } = self.0.position();
        let full = self.0.full_members();
        let full =
            full.iter().map(|id| format!("member {id:x} is full: delete keys, or make the store or the volume larger"));
        let errors = (leader == 0).then(|| "etcdserver: no leader".to_owned()).into_iter().chain(full).collect();
        let size = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
        Ok(Response::new(StatusResponse {
            header: Some(self.0.header(revision)),
            version: ETCD_VERSION.to_owned(),
            // etcdctl divides by this size.
            db_size: size(bytes.max(data).max(1)),
            db_size_in_use: size(data),
            db_size_quota: size(self.0.read_state(ReplicatedState::size_bytes)),
            leader,
            raft_index: last_index,
            raft_applied_index: applied_index,
            raft_term: term,
            is_learner: self.0.members().iter().any(|member| member.id == self.0.id && member.is_learner),
            errors,
            ..StatusResponse::default()
        }))
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let caller = self.caller(request.metadata()).await?;
        self.0.confirm_read().await?;
        self.read_as(&caller, &[all(Access::Read)], |_| ())?;
        let file = self.0.backup();
        let sizes = file.clone().map(|part| part.map(|part| part.len()));
        let size = tokio::task::spawn_blocking(|| sizes.sum::<Result<usize, _>>()).await;
        let mut rest = size.map_err(|error| Status::internal(error.to_string()))?.map_err(rejection)?;
        let header = self.0.header(file.revision);
        let parts = file.map(move |part| {
            let blob = part.map_err(rejection)?;
            rest -= blob.len();
            let remaining_bytes = u64::try_from(rest).unwrap_or(u64::MAX);
            Ok(SnapshotResponse { header: Some(header), remaining_bytes, blob, version: ETCD_VERSION.to_owned() })
        });
        Ok(Response::new(stream::iter(Box::new(parts) as Box<dyn Iterator<Item = _> + Send>)))
    }

    async fn restore(
        &self,
        request: Request<Streaming<SnapshotResponse>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        let caller = self.caller(request.metadata()).await?;
        let (member, replace) = (self.0.clone(), request.metadata().contains_key(REPLACE));
        // Without `replace`, a restore needs an empty store, and so destroys nothing.
        let may_administer = !replace || self.is_administrator(request.metadata());
        self.authorise(&caller, &[all(if may_administer { Access::Administer } else { Access::Delete })]).await?;
        // Use a separate task, so that a partial restore is cleaned up even if the client disconnects.
        let restored = tokio::spawn(async move { member.restore(replace, request.into_inner()).await }).await;
        restored.map_err(|error| Status::internal(error.to_string()))??;
        let revision = self.0.read(Keyspace::revision);
        Ok(Response::new(SnapshotResponse { header: Some(self.0.header(revision)), ..SnapshotResponse::default() }))
    }

    /// Does nothing: the memory of a deleted key is free at once.
    async fn defragment(&self, _: Request<DefragmentRequest>) -> Result<Response<DefragmentResponse>, Status> {
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        let caller = self.caller(request.metadata()).await?;
        let uses = [all(Access::Read)];
        self.admit_scan(&caller, &uses).await?;
        let read =
            self.read_as(&caller, &uses, |keyspace| (keyspace.revision(), keyspace.hash(request.get_ref().revision)))?;
        let Hash { hash, compacted, revision } = read.1.map_err(rejection)?;
        let header = Some(self.0.header(read.0));
        Ok(Response::new(HashKvResponse { header, hash, compact_revision: compacted, hash_revision: revision }))
    }
}
