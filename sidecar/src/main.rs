//! The `mycelium-sidecar` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    sidecar_util::version::set_commit(option_env!("MYCELIUM_COMMIT"));
    sidecar::main()
}
