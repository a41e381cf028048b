//! `kubectl mycelium adopt`, with pm2 and Docker on this machine.

mod compose;
mod pm2;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::json;
use tempfile::TempDir;

use super::mycelium;
use crate::wallet::subnet::{PATIENCE, Subnet};

const NODE: &str = "validator/sn7-owner-validator";
const POD: &str = "validator-sn7-owner-validator";

/// A user's home directory. Its shell has the function `adopt`, and the address of the chain in `CHAIN`.
struct Server {
    subnet: Subnet,
    home: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Server {
    fn new(subnet: Subnet) -> Result<Self> {
        let network = subnet.get(&format!("network/{}", subnet.name()))?;
        let chain = network["spec"]["chain"]["endpoints"][0].as_str().context("the Network has no endpoint")?;
        let server = Self { variables: vec![("CHAIN", chain.into())], subnet, home: tempfile::tempdir()? };
        let seed = format!("0x{}", hex::encode(server.subnet.seed("validator")?));
        let file = json!({ "secretSeed": seed, "ss58Address": server.subnet.hotkey("validator")? });
        server.write(".bittensor/wallets/owner/hotkeys/validator", &file.to_string())?;
        Ok(server)
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.home.path().join(file);
        fs::create_dir_all(path.parent().context("the file has no directory")?)?;
        Ok(fs::write(path, text)?)
    }

    fn shell(&self, script: &str) -> Result<Command> {
        let (name, plugin) = (self.subnet.name(), mycelium(&self.subnet.world, "", &[])?);
        let mut shell = Command::new("/bin/bash");
        shell.env_clear().envs(plugin.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.envs(self.variables.clone()).env("HOME", self.home.path()).current_dir(&self.home);
        let prelude = format!(
            r#"export PATH=$HOME/bin:$PATH:$MORE_PATH:/usr/bin:/bin:/usr/sbin
            adopt() {{ kubectl mycelium adopt --namespace={name} --network={name} $FLAGS ${{INSTALL:+--install="$INSTALL"}} "$@"; }}"#
        );
        shell.args(["-ec", &format!("{prelude}\n{script}")]);
        Ok(shell)
    }

    fn run(&self, script: &str) -> Result<String> {
        let (status, output, errors) = command::finish(&mut self.shell(script)?, b"")?;
        ensure!(status.success(), "`{script}` has failed:\n{output}{errors}");
        Ok(output.trim().into())
    }

    #[expect(clippy::print_stdout, reason = "the manual takes its outputs from here")]
    fn adopt(&self, arguments: &str, succeeds: bool, expected: &[&str]) -> Result<()> {
        let (status, output, _) = command::finish(&mut self.shell(&format!("adopt {arguments} 2>&1"))?, b"")?;
        println!("$ adopt {arguments}\n{output}");
        ensure!(status.success() == succeeds, "`adopt {arguments}` has ended with {status}:\n{output}");
        for text in expected {
            ensure!(output.contains(text), "`adopt {arguments}` has not printed `{text}`:\n{output}");
        }
        Ok(())
    }

    /// Sends a signal as a terminal does, when the command has printed a text. Returns its output.
    fn interrupt(&self, arguments: &str, text: &str, signal: &str) -> Result<String> {
        self.interrupt_with(arguments, text, &format!("kill -{signal} -- -$GROUP"))
    }

    /// `script` has the process group of the command in `GROUP`.
    fn interrupt_with(&self, arguments: &str, text: &str, script: &str) -> Result<String> {
        let mut shell = self.shell(&format!("adopt {arguments} 2>&1"))?;
        let mut child = shell.process_group(0).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("there is no output")?).lines();
        let (mut seen, mut is_sent) = (String::new(), false);
        for line in lines {
            seen += &(line? + "\n");
            if !is_sent && seen.contains(text) {
                self.run(&format!("GROUP={}\n{script}", child.id()))?;
                is_sent = true;
            }
        }
        ensure!(!child.wait()?.success() && is_sent, "`adopt {arguments}` was not interrupted:\n{seen}");
        Ok(seen)
    }

    fn until_output(&self, script: &str, expected: &str) -> Result<()> {
        wait_until(PATIENCE, &format!("`{script}` to print `{expected}`"), || {
            let output = self.run(script)?;
            ensure!(output == expected, "it prints `{output}`");
            Ok(())
        })
    }

    fn has_pod(&self) -> Result<bool> {
        Ok(!self.subnet.run(&["get", "pod", POD, "--ignore-not-found"])?.is_empty())
    }
}

fn directory_of(program: &Path) -> Result<String> {
    Ok(program.parent().context("the program has no directory")?.display().to_string())
}
