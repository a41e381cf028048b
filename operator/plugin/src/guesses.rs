//! Corrects the hint for an unknown subcommand.
//!
//! clap suggests any command that looks similar, such as `install` for `uninstall`, or `move` for `remove`. Users copy
//! such hints, so a command is only suggested for a typo or an abbreviation.

use clap::error::{ContextKind, ContextValue, Error};

/// Words that users know from pm2, Docker and kubectl, and what to do instead.
const GUESSES: &[(&[&str], &str)] = &[
    (
        &["delete", "remove", "rm", "down"],
        "`kubectl delete validator NAME` removes a validator, and `kubectl mycelium stop NAME` only stops it",
    ),
    (
        &["edit", "set"],
        "`kubectl mycelium env NAME KEY=VALUE` sets a variable, and `kubectl edit validator NAME` changes anything else",
    ),
    (&["reload"], "to replace a pod, run `kubectl mycelium restart NAME`"),
    (
        &["revert"],
        "`kubectl mycelium undo NAME` reverts an update, and `kubectl mycelium adopt NAME --back` reverts a migration",
    ),
    (&["uninstall"], "docs/upgrade.md describes how to uninstall Mycelium without losing data"),
    (
        &["upgrade"],
        "`kubectl mycelium update NAME` updates a subnet's code, and `kubectl mycelium install` upgrades Mycelium",
    ),
    (&["version"], "to print the version, run `kubectl mycelium --version`"),
];

/// Returns the error with a hint that does what the user meant, or with none.
pub(crate) fn with_hint(mut error: Error) -> Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand).cloned() else { return error };
    let similar = error.remove(ContextKind::SuggestedSubcommand);
    if let Some((_, hint)) = GUESSES.iter().find(|(words, _)| words.contains(&typed.as_str())) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*hint).into()]));
    } else if let Some(ContextValue::Strings(mut commands)) = similar {
        commands.retain(|command| command.starts_with(&typed) || strsim::damerau_levenshtein(command, &typed) == 1);
        if !commands.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(commands));
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Args;

    /// Returns the hints that the plugin prints for an unknown word.
    fn hints(word: &str) -> String {
        let text = with_hint(Args::command().try_get_matches_from(["plugin", word]).unwrap_err()).to_string();
        text.lines().filter(|line| line.contains("tip:")).collect()
    }

    #[test]
    fn typos_and_abbreviations_get_their_command() {
        for (typed, command) in [("statsu", "'status'"), ("log", "'logs'"), ("dash", "'dashboard'")] {
            assert!(hints(typed).contains(command), "{typed}: {}", hints(typed));
        }
    }

    #[test]
    fn other_words_never_get_a_command_that_only_looks_similar() {
        for (words, hint) in GUESSES {
            for word in *words {
                assert_eq!(hints(word).trim(), format!("tip: {hint}"));
            }
        }
        for word in ["reset", "reinstall", "export", "restrict"] {
            assert_eq!(hints(word), "", "{word}");
        }
    }
}
