//! A common interface for pm2 apps and Compose services.

use std::path::{Path, PathBuf};

use anyhow::Result;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::decide::OldState;
use super::plan::PlanSummary;
use super::restart::Run;
use super::{Args, compose, pm2};
use crate::migrate::import::{Imported, Running};

/// A pm2 app or Compose service that can be migrated.
pub(super) enum App {
    Pm2(pm2::App),
    Compose(compose::Service),
}

/// The apps or containers that a migration stops, and that a revert starts again.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum StoppedApps {
    Pm2(pm2::Stopped),
    Compose(Vec<compose::Stopped>),
}

impl App {
    pub(super) fn all() -> Result<Vec<Self>> {
        let apps = pm2::App::all()?.into_iter().map(Self::Pm2);
        Ok(apps.chain(compose::Service::all()?.into_iter().map(Self::Compose)).collect())
    }

    /// Returns the names that select this app. The first name is unique.
    pub(super) fn names(&self) -> &[String] {
        match self {
            Self::Pm2(app) => std::slice::from_ref(&app.name),
            Self::Compose(service) => &service.names,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.names()[0]
    }

    pub(super) fn manager(&self) -> &'static str {
        match self {
            Self::Pm2(_) => "pm2",
            Self::Compose(_) => "Compose",
        }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::Pm2(app) => app.describe(),
            Self::Compose(service) => service.describe(),
        }
    }

    /// Describes the running process in the form that `import` converts into a Validator or Miner.
    pub(super) fn running(&self, args: &Args) -> Result<Running> {
        match self {
            Self::Pm2(app) => app.running(),
            Self::Compose(service) => service.running(args),
        }
    }

    /// Pins the running code version, and adds the findings from the host to the plan. Returns what the migration stops
    /// and, for a Compose service, the pm2 apps that update it.
    pub(super) fn examine(
        &self,
        imported: &mut Imported,
        summary: &mut PlanSummary,
    ) -> Result<(StoppedApps, Option<pm2::Stopped>)> {
        match self {
            Self::Pm2(app) => Ok((StoppedApps::Pm2(app.examine(imported, summary)?), None)),
            Self::Compose(service) => {
                let (containers, apps) = service.examine(imported, summary)?;
                Ok((StoppedApps::Compose(containers), apps))
            }
        }
    }
}

impl StoppedApps {
    pub(super) fn names(&self) -> Vec<&str> {
        match self {
            Self::Pm2(apps) => apps.names(),
            Self::Compose(containers) => containers.iter().map(|container| container.name.as_str()).collect(),
        }
    }

    /// Returns the git clone of a pm2 app whose pod runs from git.
    pub(super) fn checkout(&self) -> Option<&Path> {
        match self {
            Self::Pm2(apps) => apps.code.as_ref().map(|(clone, _)| &**clone),
            Self::Compose(_) => None,
        }
    }

    /// Returns the old validator's state. `name` is the migration's name.
    pub(super) fn state(&self, name: &str) -> Result<OldState> {
        match self {
            Self::Pm2(_) => pm2::state(name),
            Self::Compose(containers) => compose::state(containers),
        }
    }

    /// Returns the files that the old validator needs in order to start, each with a description.
    pub(super) fn required_files(&self, name: &str) -> Vec<(&'static str, PathBuf)> {
        match self {
            Self::Pm2(apps) => apps.required_files(name),
            Self::Compose(_) => Vec::new(),
        }
    }

    /// Returns whether the old validator is running, restarting, finished or failed, after a revert started it at
    /// `started`.
    pub(super) fn run(&self, name: &str, started: Timestamp) -> Result<Run> {
        match self {
            Self::Pm2(_) => pm2::run(name),
            Self::Compose(containers) => compose::program(containers, name)?.run(started),
        }
    }

    /// Returns the last lines of the old validator's log.
    pub(super) fn log(&self, name: &str) -> Result<String> {
        match self {
            Self::Pm2(_) => pm2::log(name),
            Self::Compose(containers) => compose::program(containers, name)?.log(),
        }
    }

    /// Recreates any removed containers without starting them.
    pub(super) fn recreate(&self) -> Result<()> {
        match self {
            Self::Pm2(_) => Ok(()),
            Self::Compose(containers) => compose::recreate(containers),
        }
    }

    /// Fails if an updater has changed the code since the plan was made.
    pub(super) fn check_unchanged(&self) -> Result<()> {
        match self {
            Self::Pm2(apps) => apps.check_unchanged(),
            Self::Compose(containers) => compose::check_unchanged(containers),
        }
    }

    /// Stops the apps or containers, and prevents them from starting again after a reboot.
    pub(super) fn stop(&self) -> Result<()> {
        match self {
            Self::Pm2(apps) => apps.stop(),
            Self::Compose(containers) => compose::stop(containers),
        }
    }

    pub(super) fn start(&self) -> Result<()> {
        match self {
            Self::Pm2(apps) => apps.start(),
            Self::Compose(containers) => compose::start(containers),
        }
    }
}
