//! Errors of a reconcile. The controller retries them.

/// A failed reconcile. What a user must correct is reported as a condition instead.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A request to the API server failed.
    #[error("cannot {operation}")]
    Api {
        /// What was tried, such as "apply Pod default/validator-a".
        operation: String,
        #[source]
        source: kube::Error,
    },
    /// An object with the name that the operator needs is controlled by something else.
    #[error("{object} belongs to {owner}: rename one of them")]
    OwnedByAnother { object: String, owner: String },
    /// An object of ours cannot be written as JSON.
    #[error("cannot serialize {what}")]
    Serialize {
        /// What it was.
        what: &'static str,
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// Label value for metrics.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Api { .. } => "api",
            Self::OwnedByAnother { .. } => "owned_by_another",
            Self::Serialize { .. } => "serialize",
        }
    }
}

/// Adds the operation to an error of the API server.
pub(crate) trait ApiContext<T> {
    fn during(self, operation: impl FnOnce() -> String) -> Result<T, Error>;
}

impl<T> ApiContext<T> for Result<T, kube::Error> {
    fn during(self, operation: impl FnOnce() -> String) -> Result<T, Error> {
        self.map_err(|source| Error::Api { operation: operation(), source })
    }
}

/// Whether the API server will give this error again until somebody changes the spec or the cluster. An admission webhook that is
/// down gives the code 500, as passing faults do.
pub(crate) fn is_lasting(status: &kube::core::Status) -> bool {
    matches!(status.code, 400 | 403 | 422) || status.message.contains("failed calling webhook")
}

/// The whole chain of causes on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
