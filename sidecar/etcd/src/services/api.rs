//! The type that implements all services.

use std::sync::Arc;

use crate::services::external::ExternalClient;
use crate::store::member::Member;

/// Implements the services. Connections from outside the group have a client of their own.
#[derive(Debug, Clone)]
pub(crate) struct Api(pub(crate) Arc<Member>, pub(crate) Option<Arc<ExternalClient>>);
