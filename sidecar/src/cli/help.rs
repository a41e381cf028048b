//! Groups the commands in `--help` by task, in the same layout as the kubectl plugin.
//!
//! clap lists all subcommands under one heading, so the top-level help uses its own template.

use clap::Command;

/// The title and the subcommands of each group, in display order.
const GROUPS: &[(&str, &[&str])] = &[
    ("Health Check", &["subnets", "doctor", "verify"]),
    ("Service", &["run", "exec", "signer", "gateway"]),
    ("Monitoring", &["status", "submissions", "nodes", "weights", "watch"]),
    ("Store", &["store", "consensus", "can-i", "author"]),
    ("Backup", &["snapshot", "state"]),
    ("Development", &["openapi"]),
];

/// Returns `root` with a help template that lists its subcommands in groups.
pub(super) fn with_command_groups(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = GROUPS.iter().flat_map(|(_, names)| names.iter()).map(|name| name.len()).max().unwrap_or_default();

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
    lines.push(String::from("Run `mycelium-sidecar help COMMAND` to see a command's options."));
    root.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    /// Returns the help text or usage error that the sidecar prints for these arguments.
    fn message_for(arguments: &str) -> String {
        Cli::of(format!("mycelium-sidecar {arguments}").split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn each_visible_subcommand_is_in_exactly_one_group() {
        let root = Cli::command();
        let mut visible: Vec<&str> =
            root.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn help_starts_with_the_health_check() {
        for argument in ["-h", "--help", "help"] {
            let text = message_for(argument);
            assert!(text.contains("<COMMAND>\n\nHealth Check Commands:\n  subnets  "), "{text}");
            assert!(text.contains("--version"), "{text}");
        }
    }

    #[test]
    fn internal_commands_are_hidden_but_accepted() {
        for (parent, name) in [("help", "idle"), ("help", "subnet-weights"), ("help state", "switch")] {
            let list = message_for(parent);
            assert!(!list.contains(&format!("\n  {name} ")), "{list}");
            let own = message_for(&format!("{parent} {name}"));
            assert!(!own.starts_with("error:"), "{own}");
        }
    }
}
