//! Runs the `console` blocks of a documentation page, and compares the output with the page.
//!
//! - A line that starts with `$ ` is a command. It continues until all quotes, pipes, braces and here-documents are
//!   closed.
//! - The lines after a command are its expected output. Numbers, times, hashes and spaces may differ. A command without
//!   output only has to succeed.
//! - `...` on its own line matches any lines. At the end of a line, it matches the rest of that line.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use e2e::command;

/// The shell prints this line, with the exit code, after each command.
const END: &str = "---- end of the command:";

/// A command of the page with the output that the page shows.
pub(crate) struct Example {
    pub(crate) command: String,
    pub(crate) output: Vec<String>,
}

/// The commands of all `console` blocks, in order.
pub(crate) fn examples(page: &str) -> Result<Vec<Example>> {
    let mut examples: Vec<Example> = Vec::new();
    for block in page.split("\n```console\n").skip(1) {
        let (block, _) = block.split_once("\n```").context("a console block has no end")?;
        for line in block.lines() {
            if let Some(command) = line.strip_prefix("$ ") {
                examples.push(Example { command: command.to_owned(), output: Vec::new() });
                continue;
            }
            let example = examples.last_mut().with_context(|| format!("there is no command before `{line}`"))?;
            if example.output.is_empty() && !is_complete(&example.command)? {
                example.command.push('\n');
                example.command.push_str(line);
            } else {
                example.output.push(line.to_owned());
            }
        }
    }
    ensure!(!examples.is_empty(), "the page has no console block");
    Ok(examples)
}

/// Whether bash needs no further line to run the command.
fn is_complete(text: &str) -> Result<bool> {
    let mut bash = Command::new("bash");
    bash.args(["-n", "-c", text]).env("LC_ALL", "C");
    let (status, _, warnings) = command::finish(&mut bash, &[])?;
    // bash only warns about an open here-document, and accepts a backslash at the end.
    Ok(status.success() && warnings.is_empty() && !text.ends_with('\\'))
}

/// One bash for the whole page, because later commands use functions and variables of earlier ones.
pub(crate) struct Shell {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Shell {
    /// `bash` is a command that runs bash, and ends it after some time, so that a command that hangs fails the test.
    pub(crate) fn start(bash: &mut Command) -> Result<Self> {
        let mut process = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("cannot start bash")?;
        let input = process.stdin.take().context("bash has no standard input")?;
        let output = BufReader::new(process.stdout.take().context("bash has no standard output")?).lines();
        Ok(Self { process, input, output })
    }

    /// Runs a command and returns whether it succeeded, and its output.
    pub(crate) fn run(&mut self, text: &str) -> Result<(bool, String)> {
        // The next commands arrive on the standard input of bash, so no command may read it.
        writeln!(self.input, "{{ {text}\n}} </dev/null 2>&1\nprintf '\\n{END} %s\\n' $?")?;
        let mut output = String::new();
        for line in self.output.by_ref() {
            let line = line?;
            if let Some(code) = line.strip_prefix(END) {
                return Ok((code.trim() == "0", output));
            }
            output.push_str(&line);
            output.push('\n');
        }
        bail!("bash ended during `{text}`, which printed:\n{output}")
    }

    /// Runs the command of an example. Fails if the output differs from the page, or if the command fails and the page shows no output.
    /// Returns the output.
    pub(crate) fn check(&mut self, example: &Example) -> Result<String> {
        let (succeeded, found) = self.run(&example.command)?;
        let lines: Vec<&str> = found.trim_end().lines().collect();
        let expected: Vec<&str> = example.output.iter().map(String::as_str).collect();
        let as_shown = if expected.is_empty() { succeeded } else { are_equal(&expected, &lines) };
        ensure!(
            as_shown,
            "$ {}\n---- expected\n{}\n---- found\n{found}",
            example.command,
            if example.output.is_empty() { "success".to_owned() } else { example.output.join("\n") }
        );
        Ok(found)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // This ends `timeout`. bash ends when its standard input is closed.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Compares lines. `...` on a line of its own stands for any lines.
fn are_equal(expected: &[&str], found: &[&str]) -> bool {
    match (expected.split_first(), found.split_first()) {
        (None, None) => true,
        (Some((&"...", expected)), None) => are_equal(expected, found),
        (Some((&"...", rest)), Some((_, later))) => are_equal(rest, found) || are_equal(expected, later),
        (Some((line, expected)), Some((found_line, found))) => is_equal(line, found_line) && are_equal(expected, found),
        _ => false,
    }
}

/// Compares two lines without the values that change. `...` at the end stands for the rest of the line.
fn is_equal(expected: &str, found: &str) -> bool {
    let found = normalized(found);
    if let Some(start) = expected.strip_suffix("...") {
        return found.starts_with(&normalized(start));
    }
    let expected = normalized(expected);
    // Another suite may have published an axon. Its address is then in a column that is empty on the page.
    found == expected || found.replace(" #:#", "") == expected
}

/// The line with `#` instead of each number, time and hash, and with single spaces.
fn normalized(line: &str) -> String {
    let separates = |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c);
    let mut text = String::new();
    for part in line.split_inclusive(separates) {
        let word = part.trim_end_matches(separates);
        text.push_str(if is_variable(word) { "#" } else { word });
        text.push_str(&part[word.len()..]);
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Whether the word is a hash such as `0x7e73` or `f3a91c0`, a number such as `0.65`, or a time such as `2m26s`.
fn is_variable(word: &str) -> bool {
    if let Some(digits) = word.strip_prefix("0x") {
        return digits.chars().all(|c| c.is_ascii_hexdigit());
    }
    if word.len() >= 7 && word.chars().all(|c| c.is_ascii_hexdigit()) {
        return true;
    }
    word.starts_with(|c: char| c.is_ascii_digit()) && word.chars().all(|c| c.is_ascii_digit() || ".dhms".contains(c))
}

#[test]
fn only_numbers_times_and_hashes_may_differ() {
    let row = "val-1   True    0     50091.907046338   leader            82s";
    assert!(is_equal(row, "val-1 True 0 50102.7 leader 2m3s"));
    assert!(is_equal(row, "val-1 True 0 50102.7 leader 10.44.1.3:8091 2m3s"));
    assert!(!is_equal(row, "val-2 True 0 50102.7 leader 2m3s"));
    assert!(!is_equal(row, "val-1 False 0 50102.7 leader 2m3s"));
    assert!(!is_equal("miner-1 10.44.1.3:8091 5s", "miner-1 5s"));
    assert!(is_equal("main@f3a91c0", "main@bdfeeca") && !is_equal("main@f3a91c0", "main@failure"));
    assert!(is_equal("200 {\"method\":...", "200 {\"method\":\"published\"}"));
    assert!(!is_equal("200 {\"method\":...", "503 {\"type\":\"urn:mycelium:signer-unavailable\"}"));
    assert!(are_equal(&["...", "b", "..."], &["a", "b"]) && are_equal(&["..."], &[]));
    assert!(!are_equal(&["...", "b"], &["a", "b", "c"]) && !are_equal(&["a"], &[]));
}
