//! Converts Rust errors to the exceptions in `mycelium.errors`.

use std::time::Duration;

use pyo3::types::{PyDict, PyTuple};
use pyo3::{PyTypeInfo, import_exception, prelude::*};
use sidecar_client::ClientError;
use sidecar_metagraph::ChainError as ChainFailure;
use sidecar_util::Endpoint;
use sidecar_util::http::{ProblemBody, ProblemClass};

use crate::chain::CallFailure;
use crate::connection::ConnectionFailure;
use crate::extrinsic::WaitEnd;
use crate::store::StoreFailure;

import_exception!(mycelium.errors, ArgumentError);
import_exception!(mycelium.errors, ChainConnectionError);
import_exception!(mycelium.errors, ChainError);
import_exception!(mycelium.errors, ChainTimeoutError);
import_exception!(mycelium.errors, ExtrinsicError);
import_exception!(mycelium.errors, OutcomeUnknownError);
import_exception!(mycelium.errors, SidecarError);
import_exception!(mycelium.errors, SidecarUnavailableError);
import_exception!(mycelium.errors, StoreConnectionError);
import_exception!(mycelium.errors, StoreError);
import_exception!(mycelium.errors, StoreTimeoutError);
import_exception!(mycelium.errors, SubnetNotFoundError);
import_exception!(mycelium.errors, WalletError);

/// Creates an exception with its attributes.
pub(crate) fn error<E: PyTypeInfo>(
    py: Python<'_>,
    message: String,
    add: impl FnOnce(&Bound<'_, PyDict>) -> PyResult<()>,
) -> PyErr {
    let data = PyDict::new(py);
    let error = add(&data).and_then(|()| py.get_type::<E>().call((message,), Some(&data)));
    error.map_or_else(|failed| failed, PyErr::from_value)
}

pub(crate) fn of_call(py: Python<'_>, failure: CallFailure, endpoints: &[Endpoint]) -> PyErr {
    let text = failure.to_string();
    let (failure, is_lost) = match failure {
        CallFailure::Parameters(..)
        | CallFailure::BlockHash(_)
        | CallFailure::Connection(ConnectionFailure::OtherChain(_)) => return ArgumentError::new_err(text),
        CallFailure::NoSubnet { .. } => return SubnetNotFoundError::new_err(text),
        CallFailure::Refused { .. } | CallFailure::Connection(ConnectionFailure::NoNode { .. }) => {
            return ChainError::new_err(text);
        }
        CallFailure::Connection(ConnectionFailure::Answer(error)) => (Some(error), false),
        CallFailure::Connection(ConnectionFailure::Lost(error)) => (Some(error), true),
        CallFailure::Connection(ConnectionFailure::Timeout(_)) => (None, true),
    };
    if let Some(ChainFailure::Endpoint(_) | ChainFailure::Argument(_)) = failure {
        return ArgumentError::new_err(text);
    }
    if let Some(ChainFailure::Extrinsic { name, .. }) = failure {
        return error::<ExtrinsicError>(py, text, |data| data.set_item("name", name));
    }
    if let Some(ChainFailure::StateDiscarded { operation, detail }) = failure {
        let text = format!(
            "the node no longer has the state for {operation} ({detail}): connect to an archive node, or read a newer block"
        );
        return error::<ChainError>(py, text, |data| data.set_item("reason", "StateDiscarded"));
    }
    if let Some(ChainFailure::NoBlock { .. }) = failure {
        return error::<ChainError>(py, text, |data| data.set_item("reason", "NoBlock"));
    }
    if !is_lost {
        return ChainError::new_err(text);
    }
    let names: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
    let text =
        if names.iter().any(|name| text.contains(name)) { text } else { format!("{}: {text}", names.join(", ")) };
    let retry_after = match &failure {
        Some(ChainFailure::RateLimited { retry_after, .. }) => retry_after.as_ref().map(Duration::as_secs_f64),
        _ => None,
    };
    let data = |data: &Bound<'_, PyDict>| {
        data.set_item("endpoints", PyTuple::new(py, &names)?)?;
        data.set_item("retry_after", retry_after)
    };
    match failure {
        None | Some(ChainFailure::Timeout { .. }) => error::<ChainTimeoutError>(py, text, data),
        _ => error::<ChainConnectionError>(py, text, data),
    }
}

pub(crate) fn of_wait(py: Python<'_>, end: &WaitEnd) -> PyErr {
    let name = match end {
        WaitEnd::Stalled { .. } => return OutcomeUnknownError::new_err(end.to_string()),
        WaitEnd::Replaced => "Stale",
        WaitEnd::Expired => "AncientBirthBlock",
    };
    error::<ExtrinsicError>(py, end.to_string(), |data| {
        data.set_item("name", name)?;
        data.set_item("retry_after_blocks", 0)
    })
}

pub(crate) fn of_sidecar(py: Python<'_>, failure: &ClientError) -> PyErr {
    let text = failure.to_string();
    match failure {
        // Invalid arguments.
        ClientError::Problem(problem) if problem.status == 400 => ArgumentError::new_err(text),
        ClientError::Problem(problem) => {
            let error = SidecarError::new_err(text);
            set_attributes(error.value(py), problem).err().unwrap_or(error)
        }
        ClientError::NoProblem { status, .. } => {
            error::<SidecarError>(py, text, |data| data.set_item("status", status))
        }
        ClientError::Connect { .. } => {
            error::<SidecarUnavailableError>(py, text, |data| data.set_item("reason", "NotConnected"))
        }
        error if error.is_unavailable() => SidecarUnavailableError::new_err(text),
        _ => SidecarError::new_err(text),
    }
}

pub(crate) fn of_store(py: Python<'_>, failure: StoreFailure) -> PyErr {
    let text = failure.to_string();
    match failure {
        StoreFailure::Connect { .. } | StoreFailure::Lost { .. } => StoreConnectionError::new_err(text),
        StoreFailure::Timeout { .. } => StoreTimeoutError::new_err(text),
        StoreFailure::Refused { kind, reason, role } => error::<StoreError>(py, text, |data| {
            data.set_item("kind", kind.name())?;
            data.set_item("reason", reason)?;
            data.set_item("role", role)
        }),
    }
}

fn set_attributes(error: &Bound<'_, PyAny>, problem: &ProblemBody) -> PyResult<()> {
    error.setattr("status", problem.status)?;
    error.setattr("kind", &problem.kind)?;
    error.setattr("reason", &problem.reason)?;
    error.setattr("field", &problem.field)?;
    error.setattr("holder", &problem.holder)?;
    error.setattr("pallet", &problem.pallet)?;
    error.setattr("docs", &problem.docs)?;
    error.setattr("required", problem.required)?;
    error.setattr("actual", problem.actual)?;
    error.setattr("class_", problem.class.map(ProblemClass::name))?;
    error.setattr("remedy", &problem.remedy)?;
    error.setattr("blocks", problem.blocks)?;
    error.setattr("retry_after_s", problem.retry_after_s)?;
    error.setattr("idempotency_key", &problem.idempotency_key)
}
