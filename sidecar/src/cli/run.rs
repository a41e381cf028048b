//! `run`: starts the sidecar. [`crate::args`] has its flags.

use sidecar_signer::keys::Keys;

use super::runtime;
use crate::args::RunArgs;
use crate::config::Config;
use crate::telemetry::{self, Traces};

pub(super) fn run(args: &RunArgs) -> anyhow::Result<()> {
    let config = Config::try_from(args)?;
    let keys = Keys::open(&config.hotkey, config.delegate_key.as_ref())?;
    let runtime = runtime::server()?;
    let traces = args.otlp_endpoint.as_ref().map(|endpoint| {
        Ok::<_, anyhow::Error>(Traces {
            endpoint: endpoint.clone(),
            hotkey: keys.hotkey(),
            netuid: crate::run::netuid(&config)?,
        })
    });
    let traces = traces.transpose()?;
    let _telemetry = {
        let _within = runtime.enter();
        telemetry::start(args.log_format, &args.log, traces.as_ref())?
    };
    runtime.block_on(crate::run::run(config, keys))
}
