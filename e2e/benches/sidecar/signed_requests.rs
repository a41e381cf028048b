//! The CPU time of the Python package's HTTP clients and of `Verifier`, which `signed_requests.py` measures.

use e2e::bench::Measured;
use e2e::bench::script::{python, rounds};

pub(crate) const NAMES: [&str; 12] = [
    "py_http_client_btauth_10k",
    "py_http_client_btauth_1m",
    "py_http_client_fiber_10k",
    "py_http_client_fiber_1m",
    "py_http_client_encrypted_10k",
    "py_http_client_encrypted_1m",
    "py_http_verifier_btauth_10k",
    "py_http_verifier_btauth_1m",
    "py_http_verifier_fiber_10k",
    "py_http_verifier_fiber_1m",
    "py_http_verifier_encrypted_10k",
    "py_http_verifier_encrypted_1m",
];

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    rounds(&mut python("sidecar/signed_requests.py")?, &NAMES, "us", "unsigned", 4.0)
}
