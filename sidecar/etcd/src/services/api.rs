//! The type that implements all services.

use std::sync::Arc;

use crate::services::external::ExternalClient;
use crate::store::member::Member;

/// Implements the gRPC services for a member. The second field identifies the client if the connection comes from
/// outside the group.
#[derive(Debug, Clone)]
pub(crate) struct Api(pub(crate) Arc<Member>, pub(crate) Option<Arc<ExternalClient>>);
