//! The `mycelium-devchain` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    sidecar_util::version::set_commit(option_env!("MYCELIUM_COMMIT"));
    e2e_devchain::main()
}
