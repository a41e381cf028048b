//! Groups the commands and flags in `--help` by task.
//!
//! clap lists all subcommands under one heading, so the top-level help uses its own template. Parsing, completions and
//! suggestions for typos do not depend on the template.

use clap::Command;

/// Headings for the flags of `adopt`, `import`, `backup` and `restore`. clap orders the headings by their first flag.
pub(crate) mod heading {
    pub(crate) const CODE: &str = "Code and update options";
    pub(crate) const DATA: &str = "Data options";
    pub(crate) const ENVIRONMENT: &str = "Environment options";
    pub(crate) const FOR_ALL: &str = "Options for `all`";
    pub(crate) const FOR_STATE: &str = "Options for `state`";
    pub(crate) const HOST: &str = "Host and hardware options";
    pub(crate) const MIGRATION: &str = "Migration options";
    pub(crate) const NETWORKING: &str = "Networking options";
    pub(crate) const SERVICES: &str = "Service options";
    pub(crate) const SUBNET: &str = "Subnet and naming options";
    pub(crate) const WALLET: &str = "Wallet and signing options";
}

/// The title and the subcommands of each group, in display order.
const GROUPS: &[(&str, &[&str])] = &[
    ("Setup", &["install", "notify"]),
    ("Migration", &["adopt", "import", "prepare", "copy"]),
    ("Monitoring", &["status", "top", "logs", "dashboard"]),
    ("Troubleshooting", &["why", "doctor", "acknowledge", "report"]),
    ("Update", &["update", "approve", "history", "undo", "retry"]),
    ("Maintenance", &["stop", "start", "restart", "env", "shell", "move", "backup", "restore"]),
];

/// Returns `root` with a help template that lists its subcommands in groups.
pub(crate) fn with_command_groups(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();

    let mut lines = vec![String::from("{about-with-newline}\n{usage-heading} {usage}")];
    for &(title, names) in GROUPS {
        // `e2e/compatibility/sources.py` finds subcommands under headings that end with "Commands:".
        lines.push(format!("\n{header}{title} Commands:{header:#}"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().map_or_default(ToString::to_string);
            lines.push(format!("  {literal}{name:width$}{literal:#}  {about}"));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}\n"));
    lines.push(String::from("Run `kubectl mycelium help COMMAND` to see a command's options and examples."));
    root.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Args;

    /// Returns the help text or usage error that the plugin prints for these arguments.
    fn message_for(arguments: &str) -> String {
        let root = with_command_groups(Args::command());
        root.try_get_matches_from(format!("kubectl-mycelium {arguments}").split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn each_visible_subcommand_is_in_exactly_one_group() {
        let root = Args::command();
        let mut visible: Vec<&str> =
            root.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn help_shows_groups_and_options() {
        for argument in ["-h", "--help", "help"] {
            let text = message_for(argument);
            assert!(text.contains("\n\nMigration Commands:\n  adopt  "), "{text}");
            assert!(text.contains("--namespace"), "{text}");
        }
    }

    #[test]
    fn short_help_of_adopt_shows_only_the_common_flags() {
        let (short, long) = (message_for("adopt -h"), message_for("adopt --help"));
        for common in ["Arguments:", "--leave-out <PATH>", "--netuid <NETUID>", "Examples:"] {
            assert!(short.contains(common) && long.contains(common), "{common}");
        }
        for uncommon in ["--delete-volumes", "--runtime-class"] {
            assert!(!short.contains(uncommon) && long.contains(uncommon), "{uncommon}");
        }
        assert!(message_for("import -h").contains("--runtime-class"));
    }

    #[test]
    fn flags_before_the_mode_are_accepted() {
        for line in ["backup --stop all saved", "restore --yes all saved sn7"] {
            Args::command().try_get_matches_from(format!("plugin {line}").split(' ')).unwrap();
        }
    }

    #[test]
    fn words_that_users_guess_are_understood() {
        let parse = |line: &str| Args::command().try_get_matches_from(format!("plugin {line}").split(' ')).unwrap();
        for (guess, command) in [
            ("rollback sn7", "undo sn7"),
            ("migrate sn7 --revert", "adopt sn7 --back"),
            ("install --dry-run", "install --check"),
            ("suspend sn7", "stop sn7"),
            ("resume sn7", "start sn7"),
            ("list", "status"),
            ("ls", "status"),
            ("ps", "status"),
            ("monit", "top"),
            ("describe sn7", "why sn7"),
        ] {
            assert_eq!(parse(guess), parse(command), "{guess}");
        }
    }
}
