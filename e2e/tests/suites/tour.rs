//! The tour of the documentation: its commands succeed and print what the page shows.
//!
//! A comment at the top of `docs/tour.md` describes the format of the page.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use e2e::command;
use e2e::wait::wait_until;

use crate::world::{NAMESPACE, PATIENCE, VAL_3, World};

const PAGE: &str = include_str!("../../../docs/tour.md");

/// Time for the cluster to reach the state that the page shows. A new cluster needs a minute for its first weights.
const DEADLINE: Duration = Duration::from_mins(2);

/// Seconds after which `timeout` ends the shell and its commands, so that a command that hangs fails the test.
const SHELL_TIMEOUT_S: &str = "900";

/// Commands with one of these words change the cluster, so they run only once.
const CHANGES: [&str; 4] = ["apply", "delete", "patch", "tx"];

/// The shell prints this line, with the exit code, after each command.
const END: &str = "---- end of the command:";

#[test]
#[ignore = "needs a cluster"]
fn commands_of_the_tour_print_what_the_page_shows() -> Result<()> {
    let world = World::at_rest()?;
    restore_initial_state(&world)?;
    let mut shell = Shell::start(&world)?;
    let mut result: Result<()> = Ok(());
    for example in examples(PAGE)? {
        // After a failure the other commands still run, because they undo the changes of the earlier ones.
        let deadline = if result.is_err() || example.changes_the_cluster() { Duration::ZERO } else { DEADLINE };
        let printed = wait_until(deadline, "the output on the page", || shell.check(&example));
        result = result.and(printed);
    }
    result
}

/// Restores the state in which `make up` leaves a cluster: other suites change the leader, and stake grows with every epoch.
fn restore_initial_state(world: &World) -> Result<()> {
    let leader = || -> Result<String> {
        let group = world.group()?;
        Ok(group["leaderName"].as_str().context("the group has no leader")?.to_owned())
    };
    let first = format!("{NAMESPACE}/val-1");
    let present = wait_until(PATIENCE, "a leader", leader)?;
    if present != first {
        let pod = format!("validator-{}", present.rsplit('/').next().unwrap_or_default());
        world.run(&["--namespace", NAMESPACE, "delete", "pod", &pod])?;
        wait_until(PATIENCE, "val-1 to lead", || {
            let present = leader()?;
            ensure!(present == first, "the leader is {present}");
            Ok(())
        })?;
    }
    let validator = world.get("validator", "val-3")?;
    let stake: f64 = validator["status"]["neuron"]["stake"].as_str().context("val-3 has no stake")?.parse()?;
    if stake > 5100.0 {
        let excess = format!("{:.3}", stake - 5000.0);
        let remove = ["tx", "remove-stake", "--from", "//Charlie", "--hotkey", VAL_3, "--netuid", "1", "--amount"];
        world.chain(&[&remove[..], &[excess.as_str()]].concat())?;
    }
    Ok(())
}

/// A command of the page with the output that the page shows.
struct Example {
    command: String,
    output: Vec<&'static str>,
}

impl Example {
    fn changes_the_cluster(&self) -> bool {
        self.command.split_whitespace().any(|word| CHANGES.contains(&word))
    }
}

/// The commands of all `console` blocks, in order.
fn examples(page: &'static str) -> Result<Vec<Example>> {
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
                example.output.push(line);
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
struct Shell {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Shell {
    /// Starts bash with the kubectl and the kubeconfig of the other suites.
    fn start(world: &World) -> Result<Self> {
        let kubectl = world.kubectl.command(&[]);
        let folder = Path::new(kubectl.get_program()).parent().context("kubectl has no folder")?;
        let mut bash = Command::new("timeout");
        bash.args([SHELL_TIMEOUT_S, "bash"]);
        bash.envs(kubectl.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let mut process =
            bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("cannot start `timeout` and `bash`")?;
        let input = process.stdin.take().context("bash has no standard input")?;
        let output = BufReader::new(process.stdout.take().context("bash has no standard output")?).lines();
        let mut shell = Self { process, input, output };
        shell.run(&format!("export PATH='{}':$PATH", folder.display()))?;
        Ok(shell)
    }

    /// Runs a command and returns whether it succeeded, and its output.
    fn run(&mut self, text: &str) -> Result<(bool, String)> {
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
    fn check(&mut self, example: &Example) -> Result<()> {
        let (succeeded, found) = self.run(&example.command)?;
        let lines: Vec<&str> = found.trim_end().lines().collect();
        let as_shown = if example.output.is_empty() { succeeded } else { are_equal(&example.output, &lines) };
        ensure!(
            as_shown,
            "docs/tour.md: $ {}\n---- expected\n{}\n---- found\n{found}",
            example.command,
            if example.output.is_empty() { "success".to_owned() } else { example.output.join("\n") }
        );
        Ok(())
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

/// Whether the word is a hash such as `0x7e73`, a number such as `0.65`, or a time such as `2m26s`.
fn is_variable(word: &str) -> bool {
    if let Some(digits) = word.strip_prefix("0x") {
        return digits.chars().all(|c| c.is_ascii_hexdigit());
    }
    word.starts_with(|c: char| c.is_ascii_digit()) && word.chars().all(|c| c.is_ascii_digit() || ".dhms".contains(c))
}

#[test]
fn page_consists_of_commands_with_their_output() -> Result<()> {
    let examples = examples(PAGE)?;
    let functions: Vec<&str> =
        examples.iter().filter_map(|example| Some(example.command.split_once("() {")?.0)).collect();
    ensure!(functions == ["chain", "sidecar"], "{functions:?}");
    let manifest = examples.iter().find(|example| example.command.contains("<<'YAML'")).context("no manifest")?;
    ensure!(manifest.command.ends_with("\nYAML") && manifest.output.is_empty(), "{}", manifest.command);
    Ok(())
}

#[test]
fn only_numbers_times_and_hashes_may_differ() {
    let row = "val-1   True    0     50091.907046338   leader            82s";
    assert!(is_equal(row, "val-1 True 0 50102.7 leader 2m3s"));
    assert!(is_equal(row, "val-1 True 0 50102.7 leader 10.44.1.3:8091 2m3s"));
    assert!(!is_equal(row, "val-2 True 0 50102.7 leader 2m3s"));
    assert!(!is_equal(row, "val-1 False 0 50102.7 leader 2m3s"));
    assert!(!is_equal("miner-1 10.44.1.3:8091 5s", "miner-1 5s"));
    assert!(is_equal("200 {\"method\":...", "200 {\"method\":\"published\"}"));
    assert!(!is_equal("200 {\"method\":...", "503 {\"type\":\"urn:mycelium:signer-unavailable\"}"));
    assert!(are_equal(&["...", "b", "..."], &["a", "b"]) && are_equal(&["..."], &[]));
    assert!(!are_equal(&["...", "b"], &["a", "b", "c"]) && !are_equal(&["a"], &[]));
}
