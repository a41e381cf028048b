//! Benchmarks of the sidecar and the Python package. The time to read a metagraph is compared with the Bittensor SDK on
//! the same chain.
//!
//! The SDK version is the one pinned for the conformance run. `benches/sidecar/sdk.py` measures it in a separate
//! process on a warm connection, as this benchmark does for Mycelium. `make bench` sets `MYCELIUM_DEVCHAIN` and
//! `MYCELIUM_SIDECAR` to the paths of the binaries.
#![expect(clippy::unwrap_used, reason = "a benchmark stops at the first error")]

mod client;
mod doctor;
mod faults;
mod fleet;
mod gate;
mod health;
mod load;
mod peer;
mod process;
mod python;
mod signed_requests;
mod submission;

use std::process::ExitCode;

use e2e::bench::{Bench, run};

fn main() -> ExitCode {
    let loaded_and_window = [fleet::LOADED.as_slice(), &fleet::WINDOW].concat();
    run(vec![
        Bench::new(&client::NAMES, client::metagraph),
        Bench::new(&client::LARGE, client::large_metagraph),
        Bench::new(&peer::NAMES, peer::verification),
        Bench::new(&load::NAMES, load::verify),
        Bench::new(&gate::ADDED, gate::added_time),
        Bench::new(&gate::NAMES, gate::under_attack),
        Bench::new(&process::MEMORY, process::memory),
        Bench::new(&process::LARGE_MEMORY, process::large_memory),
        Bench::new(&submission::NAMES, submission::overhead),
        Bench::new(&faults::NAMES, faults::extra_blocks),
        Bench::new(&fleet::NAMES, fleet::submit_at_once),
        Bench::new(&loaded_and_window, fleet::loaded_and_window),
        Bench::new(&fleet::LIMITED, fleet::behind_a_limit),
        Bench::new(&fleet::SDK_CALLS, fleet::sdk_calls),
        Bench::new(&fleet::STRAY, fleet::stray_refusals),
        Bench::new(&doctor::NAMES, doctor::behind_a_limit),
        Bench::new(&health::NAMES, health::against_the_sdk),
        Bench::new(&process::IDLE, process::idle),
        python::ratio(&["py_first_nodes_sdk_ratio"], "bittensor 11.3.11", 1.8),
        python::ratio(&["py_first_nodes_fiber_ratio"], "the libraries of Fiber 2.5", 10.0),
        python::ratio(&["py_get_nodes_256_ratio"], "the libraries of Fiber 2.5", 200.0),
        python::ratio(&["py_metagraph_2500_ratio"], "bittensor 11.3.11", 1.5),
        python::ratio(&["py_set_weights_256_ratio"], "bittensor 11.3.11", 1.0),
        python::ratio(&["py_set_weights_2500_ratio"], "bittensor 11.3.11", 1.0),
        python::ratio(&["py_axon_256_ratio"], "bittensor 11.3.11", 1.0),
        python::ratio(&["py_axon_2500_ratio"], "bittensor 11.3.11", 1.0),
        python::ratio(&["py_commitment_256_ratio"], "bittensor 11.3.11", 1.0),
        python::ratio(&["py_commitment_2500_ratio"], "bittensor 11.3.11", 1.0),
        Bench::new(&signed_requests::NAMES, signed_requests::measure),
        python::growth(&["py_leak_1000_calls_mb"], 5.0),
        python::growth(&["py_soak_growth_mb"], 10.0),
        python::sealed(),
        python::hook_signatures(),
        python::hook_start(),
    ])
}
