//! Routes that query the chain for each request: weights, bonds, hyperparameters, identities and balances, either
//! current or at a given block.

use sidecar_util::{Coldkey, Uid};
use utoipa::{IntoParams, IntoResponses};

use super::parameters::{Query, Segment, parse};
use super::{Call, Problem};
use crate::chain::reads::{
    BalanceBody, HyperparametersBody, IdentitiesBody, Matrix, MatrixBody, MatrixQuery, ReadFailure,
};

/// Maximum number of coldkeys in one request, because each coldkey needs a call to the chain.
const COLDKEYS_MAX: usize = 16;

/// Parameters of `GET /v1/weights` and `/v1/bonds`.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `matrix` reads, for OpenAPI")]
struct MatrixParameters {
    /// Mechanism of the subnet
    #[param(default = 0, minimum = 0, maximum = 255)]
    mechanism: Option<u8>,
    /// Only the row of this UID
    #[param(inline)]
    uid: Option<Uid>,
    /// Block number. Default: the last final block
    #[param(minimum = 1)]
    block: Option<u64>,
}

/// Parameters of `GET /v1/identities`.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `identities` reads, for OpenAPI")]
struct IdentityParameters {
    /// Coldkeys whose identities are also returned, separated by commas
    #[param(inline, style = Form, explode = false, min_items = 1, max_items = 16)]
    coldkey: Option<Vec<Coldkey>>,
    /// Block number. Default: the last final block
    #[param(minimum = 1)]
    block: Option<u64>,
}

/// Parameters of what is read at a block.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `block` reads, for OpenAPI")]
struct BlockParameter {
    /// Block number. Default: the last final block
    #[param(minimum = 1)]
    block: Option<u64>,
}

/// Why something is not read.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "describes what a `ReadFailure` becomes, for OpenAPI")]
pub(super) enum ReadErrors {
    /// `urn:mycelium:invalid-parameter`: `errors` lists all invalid parameters
    #[response(status = 400)]
    Invalid,
    /// `urn:mycelium:not-on-chain`: the block or the data does not exist, or the state of the block was discarded
    #[response(status = 404)]
    Absent,
    /// `urn:mycelium:chain-unavailable`: the chain cannot be read
    #[response(status = 503)]
    Unavailable,
}

impl From<ReadFailure> for Problem {
    fn from(failure: ReadFailure) -> Self {
        match failure {
            ReadFailure::Absent(what) => Self::Absent(what),
            ReadFailure::Chain { reason, detail } => Self::Chain { reason, detail },
        }
    }
}

pub(super) fn block(query: &mut Query) -> Option<u64> {
    query.one("block", |value| {
        value.parse().ok().filter(|block| *block > 0).ok_or_else(|| "is not a block number (minimum 1)".to_owned())
    })
}

async fn matrix(call: Call, mut query: Query, matrix: Matrix) -> Result<MatrixBody, Problem> {
    let request =
        MatrixQuery { matrix, mechanism: query.mechanism(), uid: query.one("uid", parse), block: block(&mut query) };
    query.finish()?;
    Ok(call.app.reads.matrix(request).await?)
}

/// Get the weights that validators set
#[utoipa::path(
    get,
    path = "/v1/weights",
    tag = "chain",
    params(MatrixParameters),
    responses(
        (status = 200, description = "One row for each neuron that set weights", body = MatrixBody),
        ReadErrors,
    )
)]
pub(crate) async fn weights(call: Call, query: Query) -> Result<MatrixBody, Problem> {
    matrix(call, query, Matrix::Weights).await
}

/// Get the bonds between validators and miners
#[utoipa::path(
    get,
    path = "/v1/bonds",
    tag = "chain",
    params(MatrixParameters),
    responses(
        (status = 200, description = "One row for each neuron that has bonds", body = MatrixBody),
        ReadErrors,
    )
)]
pub(crate) async fn bonds(call: Call, query: Query) -> Result<MatrixBody, Problem> {
    matrix(call, query, Matrix::Bonds).await
}

/// Get the hyperparameters of the subnet
#[utoipa::path(
    get,
    path = "/v1/hyperparameters",
    tag = "chain",
    params(BlockParameter),
    responses(
        (status = 200, description = "All hyperparameters of the chain's runtime", body = HyperparametersBody),
        ReadErrors,
    )
)]
pub(crate) async fn hyperparameters(call: Call, mut query: Query) -> Result<HyperparametersBody, Problem> {
    let block = block(&mut query);
    query.finish()?;
    Ok(call.app.reads.hyperparameters(block).await?)
}

/// Get the identities of the subnet and of coldkeys
#[utoipa::path(
    get,
    path = "/v1/identities",
    tag = "chain",
    params(IdentityParameters),
    responses(
        (status = 200, description = "Existing identities", body = IdentitiesBody),
        ReadErrors,
    )
)]
pub(crate) async fn identities(call: Call, mut query: Query) -> Result<IdentitiesBody, Problem> {
    let coldkeys = query.list("coldkey", COLDKEYS_MAX).unwrap_or_default();
    let block = block(&mut query);
    query.finish()?;
    Ok(call.app.reads.identities(coldkeys, block).await?)
}

/// Get the balance of a coldkey
#[utoipa::path(
    get,
    path = "/v1/balances/{coldkey}",
    tag = "chain",
    params(("coldkey" = inline(Coldkey), Path, description = "SS58 address of the coldkey"), BlockParameter),
    responses(
        (status = 200, description = "Balance without stake", body = BalanceBody),
        ReadErrors,
    )
)]
pub(crate) async fn balance(coldkey: Segment<Coldkey>, call: Call, mut query: Query) -> Result<BalanceBody, Problem> {
    let coldkey = coldkey.value("coldkey")?;
    let block = block(&mut query);
    query.finish()?;
    Ok(call.app.reads.balance(coldkey, block).await?)
}
