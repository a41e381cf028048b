//! Errors of a reconcile. The controller retries them.

/// A failed reconcile. Problems that the user must fix are reported as conditions instead.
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
    /// An object that the operator built cannot be serialised to JSON.
    #[error("cannot serialize {what}")]
    Serialize {
        /// Description of the object.
        what: &'static str,
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// Returns the name of this kind of error, for use as a metric label.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Api { .. } => "api",
            Self::OwnedByAnother { .. } => "owned_by_another",
            Self::Serialize { .. } => "serialize",
        }
    }
}

/// Adds the name of the failed operation to an API server error.
pub(crate) trait ApiContext<T> {
    fn during(self, operation: impl FnOnce() -> String) -> Result<T, Error>;
}

impl<T> ApiContext<T> for Result<T, kube::Error> {
    fn during(self, operation: impl FnOnce() -> String) -> Result<T, Error> {
        self.map_err(|source| Error::Api { operation: operation(), source })
    }
}

/// Returns whether an API server error will recur until somebody changes the spec or the cluster. An admission webhook
/// that is down is recognised by its message, because it has status 500 like transient errors.
pub(crate) fn is_lasting(status: &kube::core::Status) -> bool {
    matches!(status.code, 400 | 403 | 422) || status.message.contains("failed calling webhook")
}

/// Formats an error and all its causes on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
