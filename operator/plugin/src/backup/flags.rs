//! The arguments that `backup` and `restore` have in common.

use crate::cluster::wait::Timeout;
use crate::help::heading;
use crate::volume::transfer::Data;

/// What `backup` and `restore` have in common.
#[derive(clap::Args)]
pub(crate) struct Transfer {
    /// What to back up or restore.
    pub(crate) data: Data,
    /// With `state` or `store`, the validator or miner, as NAME, validator/NAME or miner/NAME. With `all`, the backup
    /// directory.
    #[arg(value_name = "NAME|DIRECTORY")]
    pub(crate) name: String,
    /// Fail if the data exceeds this size in MiB, up to 4096. The git checkout does not count. Default: no limit.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..=4096))]
    #[arg(help_heading = heading::FOR_STATE)]
    pub(crate) max_mib: Option<u32>,
    #[command(flatten)]
    pub(crate) timeout: Timeout,
}

impl Transfer {
    /// Returns the sidecar's flag for the size limit.
    pub(crate) fn limit(&self) -> String {
        self.max_mib.map_or("--all".into(), |mib| format!("--max-mib={mib}"))
    }
}
