//! Shell completion. kubectl calls `kubectl_complete-mycelium`, which is a link to the plugin, so kubectl's own
//! completion setup is enough for every shell.

use std::env;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Arg, ArgAction, Command, FromArgMatches as _};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::output;

/// Returns the words after `kubectl mycelium` if kubectl is requesting completions. The last word is the one being
/// typed.
pub(crate) fn requested() -> Option<Vec<String>> {
    let mut words = env::args_os().map(|word| word.to_string_lossy().into_owned());
    (Path::new(&words.next()?).file_name()? == "kubectl_complete-mycelium").then(|| words.collect())
}

pub(crate) fn run(mut root: Command, words: &[String]) -> Result<ExitCode> {
    root.build();
    let (typed, before) = words.split_last().map_or(("", words), |(typed, before)| (typed, before));
    // kubectl removes `--flag=` from the word only for its own commands.
    let (before, typed) = match typed.split_once('=').filter(|_| typed.starts_with("--")) {
        Some((flag, value)) => ([before, &[flag.to_owned()]].concat(), value),
        None => (before.to_vec(), typed),
    };
    let Some(candidates) = candidates(&root, &before, typed) else {
        // The directive `:0` tells the shell to complete file names.
        return output::print(":0\n").map(|()| ExitCode::SUCCESS);
    };
    for candidate in candidates.iter().filter(|candidate| candidate.starts_with(typed)) {
        output::print(&format!("{candidate}\n"))?;
    }
    output::print(":4\n").map(|()| ExitCode::SUCCESS)
}

fn candidates(root: &Command, before: &[String], typed: &str) -> Option<Vec<String>> {
    let mut command = root;
    let mut awaited: Option<&Arg> = None;
    let mut positionals = 0;
    for word in before {
        if awaited.take().is_some() {
            continue;
        }
        if word.starts_with('-') {
            let is_named = |arg: &&Arg| {
                arg.get_long().is_some_and(|long| *word == format!("--{long}"))
                    || arg.get_short().is_some_and(|short| *word == format!("-{short}"))
            };
            awaited = command
                .get_arguments()
                .find(is_named)
                .filter(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set());
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else {
            positionals += 1;
        }
    }
    let described = |name: String, help: Option<String>| {
        format!("{name}\t{}", help.unwrap_or_default().split(". ").next().unwrap_or_default())
    };
    if awaited.is_none() && typed.starts_with('-') {
        let flag =
            |arg: &Arg| Some(described(format!("--{}", arg.get_long()?), arg.get_help().map(ToString::to_string)));
        return Some(command.get_arguments().filter_map(flag).collect());
    }
    if awaited.is_none() && command.has_subcommands() {
        let name = |one: &Command| described(one.get_name().into(), one.get_about().map(ToString::to_string));
        return Some(command.get_subcommands().map(name).collect());
    }
    let repeated = command.get_positionals().last().filter(|arg| matches!(arg.get_action(), ArgAction::Append));
    let Some(arg) = awaited.or(command.get_positionals().nth(positionals)).or(repeated) else {
        return Some(Vec::new());
    };
    values(arg, &kubectl_of(root, &before[..before.len() - usize::from(awaited.is_some())]))
}

/// Returns a `Kubectl` for the cluster and namespace that the words typed so far select.
fn kubectl_of(root: &Command, words: &[String]) -> Kubectl {
    let words = ["kubectl-mycelium"].into_iter().chain(words.iter().map(String::as_str));
    let optional = |command: Command| command.mut_args(|arg| arg.required(false));
    let matches = root.clone().subcommand_required(false).mut_subcommands(optional).try_get_matches_from(words);
    matches.and_then(|matches| Kubectl::from_arg_matches(&matches)).unwrap_or_default()
}

/// Returns whether an argument names a validator or miner. Of alternatives such as `NAME|DIRECTORY`, the first counts.
fn is_workload(arg: &Arg) -> bool {
    let mut names = arg.get_value_names().into_iter().flatten();
    arg.is_positional() && names.any(|name| name == "NAME" || name.starts_with("NAME|"))
}

/// Returns the possible values of an argument, or `None` to complete file names. The list is empty if the cluster does
/// not answer.
fn values(arg: &Arg, kubectl: &Kubectl) -> Option<Vec<String>> {
    let words = |args: &[&str]| kubectl.run(args).unwrap_or_default().split_whitespace().map(output::line).collect();
    let fixed: Vec<String> = arg.get_possible_values().iter().map(|value| value.get_name().into()).collect();
    Some(match arg.get_id().as_str() {
        _ if !fixed.is_empty() => fixed,
        _ if is_workload(arg) => {
            let workloads = Workload::list(kubectl, false).unwrap_or_default();
            let is_shared =
                |workload: &Workload| workloads.iter().filter(|other| other.name() == workload.name()).count() > 1;
            workloads
                .iter()
                .map(|workload| if is_shared(workload) { workload.reference() } else { workload.name().into() })
                .collect()
        }
        "namespace" => words(&["get", "namespaces", "--output=jsonpath={.items[*].metadata.name}"]),
        "context" => words(&["config", "get-contexts", "--output=name"]),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::is_workload;
    use crate::Args;

    #[test]
    fn backup_and_restore_complete_a_workload_and_then_a_file() {
        let root = Args::command();
        for name in ["backup", "restore"] {
            let found: Vec<bool> = root.find_subcommand(name).unwrap().get_positionals().map(is_workload).collect();
            assert_eq!(found, [false, true, false], "{name}");
        }
    }
}
