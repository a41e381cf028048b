//! `env`: lists or changes the environment variables of a workload's container.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Read as _};

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::conditions::{UP_TO_DATE, reason};

use crate::cluster::environment::{self, Environment};
use crate::cluster::hold;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{Target, fingerprint};
use crate::cluster::variables::{Edit, Source, Variables};
use crate::cluster::wait::Wait;
use crate::output;

/// The maximum size of a value. Linux does not start a process with a variable of 128 KiB.
const VALUE_BYTES_MAX: usize = 120 << 10;

/// List or change environment variables.
///
/// A change replaces the pod. The new pod goes on trial, and a rollback restores the old values.
///
/// Values are stored in a new Secret, unless the variable already has its value in the template. The command changes
/// the Validator or Miner, so applying an older manifest undoes it. If you use Argo CD or Flux, make the change in git.
///
/// Without changes, lists the template's variables without their values, any of which may be secret.
/// `shell NAME -- printenv KEY` prints one.
///
/// The command needs permission to get Secrets and ConfigMaps. A change also needs permission to patch the resource,
/// create, list and delete Secrets, and list pods and ConfigMaps.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium env val-1
  kubectl mycelium env val-1 LOG_LEVEL=debug WANDB_PROJECT-

  # Type or pipe a value, to keep it out of the shell's history
  kubectl mycelium env val-1 --stdin API_KEY")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// `KEY=VALUE` sets a variable, and `KEY-` removes one.
    #[arg(value_name = "CHANGE")]
    changes: Vec<String>,
    /// Read this variable's value from standard input, without its final line break. Up to 120 KiB.
    #[arg(long, value_name = "KEY")]
    stdin: Option<String>,
    /// Use a different container, such as a database.
    #[arg(short, long)]
    container: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let edits = edits(args)?;
    let target = Target::find(kubectl, &args.name)?;
    let name = target.workload.reference();
    let mut environment =
        Environment::read(&target, args.container.as_deref().unwrap_or(target.workload.main_container()))?;
    if target.has_reason(UP_TO_DATE, reason::ROLLED_BACK) {
        output::note(&format!(
            "note: the last edit of {name} was rolled back. It is still in the spec, \
             so any further change tries it again unless you also correct it"
        ));
    }
    if edits.is_empty() {
        return list(&environment.variables);
    }

    target.check_not_paused()?;
    if let Some(hold) = target.workload.status.holds.first() {
        return Err(hold::refusal(&name, hold.reason));
    }
    let before = environment.variables.clone();
    for (key, edit) in &edits {
        ensure!(
            *edit != Edit::Remove || before.origins().contains_key(key),
            "{name} has no variable `{key}` in its template: `kubectl mycelium env {name}` lists them"
        );
        environment.variables.apply(key, edit);
    }
    if environment.variables == before {
        return target.say("already has these values");
    }
    for source in before.sources.iter().filter(|one| !one.is_own && !environment.variables.sources.contains(one)) {
        output::note(&format!("note: {name} now uses a copy of {} instead", Source::object(&source.entry)));
    }
    environment.store()?;
    if let Err(error) = environment::delete_unused(&target) {
        output::note(&format!("warning: cannot delete the Secrets with older values: {error:#}"));
    }

    if target.workload.is_suspended() {
        return target.say("is stopped, and gets the new values when it starts");
    }
    if !args.wait.is_on {
        return target.say("change requested");
    }
    let old = target.pod.as_ref().map(fingerprint);
    target.until_ready(&args.wait.timeout, UP_TO_DATE, |now, pod| {
        ensure!(
            !now.has_reason(UP_TO_DATE, reason::ROLLED_BACK),
            "the change was rolled back: `kubectl mycelium why {name}` shows the cause"
        );
        // After a rollback, the pod can already have the values that the spec returns to.
        let is_current = now.current(UP_TO_DATE).is_some_and(|condition| condition.status == "True");
        Ok(is_current || Some(fingerprint(pod)) != old)
    })?;
    target.say(&format!(
        "has started with the new values, and is rolled back if it fails: `kubectl mycelium why {name}` shows its trial"
    ))
}

fn list(variables: &Variables) -> Result<()> {
    let listed = variables.origins();
    if listed.is_empty() {
        output::note("The template sets no variables.");
        return Ok(());
    }
    let mut rows = vec![["NAME", "FROM"].map(String::from).to_vec()];
    rows.extend(listed.into_iter().map(|(name, origin)| vec![name, origin]));
    output::print(&(output::table(&rows).join("\n") + "\n"))
}

fn edits(args: &Args) -> Result<BTreeMap<String, Edit>> {
    let mut all = args.changes.iter().enumerate().map(parse).collect::<Result<Vec<_>>>()?;
    if let Some(key) = &args.stdin {
        ensure!(!key.contains('='), "--stdin takes only the variable's name: type or pipe the value");
        check_key(key)?;
        all.push((key.clone(), Edit::SetSecret(read_value(key)?)));
    }
    let mut edits = BTreeMap::new();
    for (key, edit) in all {
        ensure!(edits.insert(key.clone(), edit).is_none(), "`{key}` is changed twice: name each variable once");
    }
    Ok(edits)
}

fn parse((index, text): (usize, &String)) -> Result<(String, Edit)> {
    let (key, edit) = match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) => (key, Edit::Set(value.into())),
        (None, Some(key)) => (key, Edit::Remove),
        // The text may be a secret that was meant as a value.
        (None, None) => {
            bail!("change {} has no `=`: write KEY=VALUE to set a variable, or KEY- to remove it", index + 1)
        }
    };
    check_key(key)?;
    Ok((key.into(), edit))
}

fn check_key(key: &str) -> Result<()> {
    let starts_well = key.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    ensure!(
        starts_well && key.len() <= 253 && key.chars().all(|one| one.is_ascii_alphanumeric() || "_-.".contains(one)),
        "`{key}` cannot be the name of a variable: start with a letter, and use letters, digits, `_`, `-` and `.`"
    );
    Ok(())
}

fn read_value(key: &str) -> Result<String> {
    let mut text = String::new();
    if io::stdin().is_terminal() {
        let terminal = console::Term::stderr();
        terminal.write_str(&format!("{key}: "))?;
        text = terminal.read_secure_line()?;
    } else {
        let mut input = io::stdin().take(VALUE_BYTES_MAX as u64 + 1);
        input
            .read_to_string(&mut text)
            .with_context(|| format!("cannot read the value of `{key}`: save it as UTF-8"))?;
    }
    ensure!(text.len() <= VALUE_BYTES_MAX, "the value of `{key}` is larger than 120 KiB: mount it as a file instead");
    ensure!(!text.contains('\0'), "the value of `{key}` contains a null byte: save it as UTF-8");
    let value = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    // The command before the pipe has probably failed.
    ensure!(!value.is_empty(), "standard input is empty: to set an empty value, write {key}=");
    Ok(value.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_parsed_and_a_stray_value_is_not_repeated() {
        let parsed = |text: &str| parse((1, &text.to_owned())).map_err(|error| error.to_string());
        assert_eq!(parsed("URL=a?b=c-"), Ok(("URL".into(), Edit::Set("a?b=c-".into()))));
        assert_eq!(parsed("EMPTY="), Ok(("EMPTY".into(), Edit::Set(String::new()))));
        assert_eq!(parsed("OLD-"), Ok(("OLD".into(), Edit::Remove)));
        assert!(["=1", "1A=1", "A B=1", "-"].iter().all(|text| parsed(text).is_err()));
        assert!(!parsed("sk_live_1").unwrap_err().contains("sk_live"));
    }
}
