//! Formats and prints the commands' output. Text from the chain, logs and resources passes through [`line()`] or
//! [`lines`], so that it cannot control the terminal.

mod log_line;
mod manifest;

use std::io::{self, Write as _};

use anyhow::Result;
use comfy_table::{Table, presets};
pub(crate) use crds::v1alpha1::short_image;
use serde::Serialize;
use sidecar_util::escape;
pub(crate) use sidecar_util::escape::{line, lines};
pub(crate) use sidecar_util::short_duration as duration;

pub(crate) use self::log_line::LogStyle;
use self::manifest::Manifest;
use crate::progress;

/// A format for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Json,
    Yaml,
}

impl Format {
    pub(crate) fn print(self, value: &impl Serialize) -> Result<()> {
        print(&self.text(value)?)
    }

    pub(crate) fn text(self, value: &impl Serialize) -> Result<String> {
        let value = serde_json::to_value(value)?;
        let text = match self {
            Self::Json => serde_json::to_string_pretty(&Manifest(&value))? + "\n",
            Self::Yaml => serde_saphyr::to_string(&Manifest(&value))?,
        };
        Ok(escape::document(&text))
    }
}

/// Writes a result to standard output.
pub(crate) fn print(text: &str) -> Result<()> {
    Ok(progress::suspend(|| io::stdout().write_all(text.as_bytes()))?)
}

/// Returns whether a reader such as `head` has closed the pipe, which is not a failure of the command.
pub(crate) fn is_closed(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

/// Writes a warning or progress to standard error.
pub(crate) fn note(text: &str) {
    progress::suspend(|| writeln!(io::stderr(), "{}", lines(text))).ok();
}

/// Formats a table in the style of kubectl, and returns its lines. The first row is the header.
pub(crate) fn table(rows: &[Vec<String>]) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows.iter().map(|row| row.iter().map(|cell| line(cell))));
    for column in table.column_iter_mut() {
        column.set_padding((0, 3));
    }
    table.lines().map(|row| row.trim_end().to_owned()).collect()
}

/// Returns the seconds since `time`, or 0 if clock skew puts it in the future.
pub(crate) fn seconds_since(time: jiff::Timestamp, now: jiff::Timestamp) -> u64 {
    now.duration_since(time).as_secs().max(0).unsigned_abs()
}

/// Formats a time, such as `2027-01-31 08:15 UTC`.
pub(crate) fn time(time: jiff::Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// Like [`time`], with seconds.
pub(crate) fn exact_time(time: jiff::Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Formats a relative change, such as `+12%`.
pub(crate) fn change(ratio: f64) -> String {
    let percent = (ratio * 100.0).round();
    if percent == 0.0 { "0%".into() } else { format!("{percent:+}%") }
}

/// Joins words into a shell command, quoting only where necessary.
pub(crate) fn shell<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    words.into_iter().map(quote).collect::<Vec<_>>().join(" ")
}

fn quote(word: &str) -> String {
    // `shlex` keeps control characters, and the command would no longer work once they are escaped for the terminal.
    if word.contains(escape::is_unsafe) {
        return format!("$'{}'", word.as_bytes().escape_ascii());
    }
    // Quote each side of `=` separately, so that `--flag=value` needs no quotes.
    word.split('=').map(|part| shlex::try_quote(part).unwrap_or_default()).collect::<Vec<_>>().join("=")
}

/// Formats a flag and its value for a shell.
pub(crate) fn flag(name: &str, value: &str) -> String {
    // A separate word that starts with a dash would be taken for another flag.
    let separator = if value.starts_with('-') { "=" } else { " " };
    format!("{name}{separator}{}", shell([value]))
}

/// Removes ANSI escape sequences, such as the colours that the Bittensor SDK writes even without a terminal.
pub(crate) fn without_colours(text: &str) -> String {
    console::strip_ansi_codes(text).into_owned()
}

/// Returns a command's standard error without the exit code line that `kubectl exec` adds.
pub(crate) fn own_errors(stderr: &[u8]) -> String {
    let message = String::from_utf8_lossy(stderr);
    let own = message.split("\ncommand terminated with exit code").next().unwrap_or_default();
    let lines: Vec<&str> = own.lines().filter(|line| !is_kubectl_log(line)).collect();
    let useful = if lines.is_empty() { own.to_owned() } else { lines.join("\n") };
    useful.trim().trim_start_matches("error: ").to_owned()
}

/// Returns whether a line is from kubectl's own log, which it prints for each retry before the actual error. Such a
/// line starts with the level, date and time, as in `E0104 18:53:57.123456`.
fn is_kubectl_log(line: &str) -> bool {
    let Some(rest) = line.strip_prefix(['I', 'W', 'E']) else { return false };
    let shape: String = rest.chars().take(14).map(|one| if one.is_ascii_digit() { '0' } else { one }).collect();
    shape == "0000 00:00:00."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_leaves_out_the_log_of_kubectl() {
        let retry = "E0104 18:53:57.123456    4242 memcache.go:265] \"Unhandled Error\" err=\"connection refused\"";
        let refused = "The connection to the server 127.0.0.1:6443 was refused";
        assert_eq!(own_errors(format!("{retry}\n{retry}\n{refused}\n").as_bytes()), refused);
        assert_eq!(own_errors(retry.as_bytes()), retry);
        assert_eq!(own_errors(b"Error from server (NotFound): no pod"), "Error from server (NotFound): no pod");
    }

    #[test]
    fn printed_flag_reaches_a_program_unchanged() {
        for value in [
            "plain",
            "a=~",
            "=a b=",
            "my scores",
            "$(exit 1) `a` $A",
            "it's \"a\" \\n",
            "~",
            "*",
            "-x y",
            "a\nb\x1b'é\u{202e}",
            "",
        ] {
            let script = format!("printf '%s\\0' {}", line(&flag("--stop", value)));
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap().stdout;
            let words = String::from_utf8(output).unwrap();
            assert!([format!("--stop\0{value}\0"), format!("--stop={value}\0")].contains(&words), "{script}");
        }
    }

    #[test]
    fn only_the_value_of_a_flag_is_quoted() {
        assert_eq!(shell(["--namespace=sn7", "--context=my cluster"]), "--namespace=sn7 --context='my cluster'");
    }

    #[test]
    fn foreign_text_cannot_control_the_terminal_or_add_a_row() {
        let rows = [vec!["NAME".into(), "TEXT".into()], vec!["ä".into(), "\x1b[2J\u{9b}a\r\nb\u{202e}".into()]];
        assert_eq!(table(&rows), ["NAME   TEXT", r"ä      \u{1b}[2J\u{9b}a\r\nb\u{202e}"]);
    }

    #[test]
    fn formats_escape_the_same_characters_and_keep_the_value() -> Result<()> {
        for text in ["a\x1b\u{9b}\n\u{202e}", "plain \u{202e} text", "two\nlines \u{2066}\n", "it's: \u{200f}"] {
            let value = serde_json::json!({ "text": text, "numbers": [7, -1, 0.5] });
            let (json, yaml) = (Format::Json.text(&value)?, Format::Yaml.text(&value)?);
            assert!(!format!("{json}{yaml}").contains(|c| c != '\n' && escape::is_unsafe(c)), "{json}{yaml}");
            assert_eq!(serde_json::from_str::<serde_json::Value>(&json)?, value);
            assert_eq!(serde_saphyr::from_str::<serde_json::Value>(&yaml)?, value);
        }
        Ok(())
    }
}
