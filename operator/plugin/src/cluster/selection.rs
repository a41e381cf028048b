//! The arguments that select several workloads.
//!
//! A command that changes them works on up to [`parallel::THREADS_MAX`] at once, because the operator decides which
//! pods may stop at the same time, and a group of validators may need several members to become ready.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, ensure};

use super::kubectl::Kubectl;
use super::parallel;
use super::target::Target;
use super::workload::Workload;
use crate::{host, output};

/// The workloads that a command shows.
#[derive(clap::Args)]
pub(crate) struct Listing {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME. Default: all of them.
    #[arg(conflicts_with = "all_namespaces")]
    pub(crate) name: Option<String>,
    /// Show validators and miners in all namespaces.
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
}

impl Listing {
    pub(crate) fn all(&self, kubectl: &Kubectl) -> Result<Vec<Workload>> {
        match &self.name {
            Some(name) => Ok(vec![Workload::find(kubectl, name)?]),
            None => Workload::list(kubectl, self.all_namespaces),
        }
    }

    /// Like [`Self::all`], but fails if there are none.
    pub(crate) fn some(&self, kubectl: &Kubectl) -> Result<Vec<Workload>> {
        let workloads = self.all(kubectl)?;
        ensure!(!workloads.is_empty(), "no validators or miners found: -n selects a namespace, and -A all of them");
        Ok(workloads)
    }
}

/// The workloads that a command changes.
#[derive(clap::Args)]
pub(crate) struct Selection {
    /// Validators or miners, each as NAME, validator/NAME or miner/NAME.
    #[arg(value_name = "NAME", required_unless_present = "all")]
    names: Vec<String>,
    /// Select all validators and miners in the namespace to which the command applies. Lists them, and asks first.
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

impl Selection {
    /// Runs `action` for each selected workload, and continues after a failure. For `--all`, `skip` returns why the
    /// command `verb` does not apply to a workload.
    pub(crate) fn run(
        &self,
        kubectl: &Kubectl,
        verb: &str,
        skip: impl Fn(&Workload) -> Option<&'static str>,
        action: impl Fn(Target) -> Result<()> + Sync,
    ) -> Result<()> {
        // The workload can have changed while the user was asked.
        let run = |workload: Workload| action(Target::of(kubectl, workload).now()?);
        if self.all {
            let workloads = self.confirm_all(kubectl, verb, skip)?;
            return run_each(verb, &workloads, Workload::reference, |workload| run(workload.clone()));
        }
        if let [name] = &self.names[..] {
            return run(Workload::find(kubectl, name)?);
        }
        // Two names can mean the same workload.
        let seen = Mutex::new(HashSet::new());
        run_each(verb, &self.names, String::clone, |name| {
            let workload = Workload::find(kubectl, name)?;
            let is_new = seen.lock().unwrap_or_else(PoisonError::into_inner).insert(workload.reference());
            if is_new { run(workload) } else { Ok(()) }
        })
    }

    fn confirm_all(
        &self,
        kubectl: &Kubectl,
        verb: &str,
        skip: impl Fn(&Workload) -> Option<&'static str>,
    ) -> Result<Vec<Workload>> {
        let workloads = Workload::list(kubectl, false)?;
        ensure!(!workloads.is_empty(), "no validators or miners found in this namespace: -n selects another");
        let (mut selected, mut rows) = (Vec::new(), vec![vec!["NAME".to_owned(), "ACTION".to_owned()]]);
        for workload in workloads {
            if let Some(reason) = skip(&workload) {
                rows.push(vec![workload.reference(), format!("none: {reason}")]);
            } else {
                rows.push(vec![workload.reference(), verb.to_owned()]);
                selected.push(workload);
            }
        }
        output::note(&output::table(&rows).join("\n"));
        if !selected.is_empty() {
            host::confirm(self.yes)?;
        }
        Ok(selected)
    }
}

/// Runs the command `verb` for the items in parallel. Prints each failure when it happens, and lists them at the end.
fn run_each<T: Sync>(
    verb: &str,
    items: &[T],
    name_of: fn(&T) -> String,
    run: impl Fn(&T) -> Result<()> + Sync,
) -> Result<()> {
    let failures = parallel::map(items, |item| {
        let error = run(item).err().filter(|error| !output::is_closed(error))?;
        let name = name_of(item);
        output::note(&format!("error: {name}: {error:#}"));
        Some(name)
    });
    let failed: Vec<String> = failures.into_iter().flatten().collect();
    ensure!(failed.is_empty(), "`{verb}` has failed for {} of {}: {}", failed.len(), items.len(), failed.join(", "));
    Ok(())
}

/// Returns why a workload has no pod to replace, if that is intended.
pub(crate) fn why_not_running(workload: &Workload) -> Option<&'static str> {
    if workload.is_suspended() {
        return Some("it is stopped");
    }
    if !workload.status.holds.is_empty() {
        return Some("a backup, restore or migration holds it");
    }
    None
}
