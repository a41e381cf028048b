//! A user's server before a migration: a home directory with a wallet, and its own pm2 or Docker.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use tempfile::TempDir;

use crate::wallet::repository::serve;
use crate::wallet::subnet::{PATIENCE, Subnet, image};
use crate::world::{World, mycelium};

/// Its shell has the function `adopt`, and the address of the chain in `CHAIN`.
pub(crate) struct Server {
    home: TempDir,
    pub(crate) variables: Vec<(&'static str, String)>,
    /// Has the environment in which kubectl finds the cluster and the plugin.
    plugin: Command,
    docker: Option<Child>,
}

impl Server {
    pub(crate) fn new(world: &World, namespace: &str, network: &str) -> Result<Self> {
        let chain = world.run(&["get", "network", network, "--output=jsonpath={.spec.chain.endpoints[0]}"])?;
        let variables = vec![("CHAIN", chain), ("NAMESPACE", namespace.into()), ("ADOPT_NETWORK", network.into())];
        Ok(Self { home: tempfile::tempdir()?, variables, plugin: mycelium(world, "", &[])?, docker: None })
    }

    pub(crate) fn of(subnet: &Subnet) -> Result<Self> {
        let server = Self::new(&subnet.world, subnet.name(), subnet.name())?;
        server.add_hotkey("validator", "validator")?;
        Ok(server)
    }

    /// Puts the key from a Secret into the wallet `owner`.
    pub(crate) fn add_hotkey(&self, secret: &str, name: &str) -> Result<()> {
        let read = format!("kubectl -n $NAMESPACE get secret {secret} --output=jsonpath={{.data.hotkey}} | base64 -d");
        self.write(&format!(".bittensor/wallets/owner/hotkeys/{name}"), &self.run(&read)?)
    }

    /// Installs pm2, and starts the owner's git server, whose address is in `FORGE`.
    pub(crate) fn with_pm2(subnet: &Subnet) -> Result<Self> {
        let (python, mut server) = (image("python")?, Self::of(subnet)?);
        server
            .variables
            .extend([("FORGE", serve(subnet, &python)?), ("FLAGS", format!("--image={python} --ref=main"))]);
        server.install_pm2()?;
        Ok(server)
    }

    pub(crate) fn install_pm2(&mut self) -> Result<()> {
        self.variables.extend([
            ("PM2", env::var("PM2").context("PM2 is not set")?),
            ("PM2_DISABLE_VERSION_CHECK", "true".into()),
        ]);
        // Without the file `touch`, the first command of pm2 looks for a newer version in spite of that variable.
        self.run(r#"mkdir bin .pm2; touch .pm2/touch; ln -s "$PM2" bin/pm2"#)?;
        let node = command::run(Command::new("which").arg("node"))?;
        Ok(std::os::unix::fs::symlink(node.trim(), self.home.path().join("bin/node"))?)
    }

    /// Commits a program without dependencies, and starts it as the pm2 app `sn7`. The script `setup` runs in its clone first.
    pub(crate) fn start_app(&self, subnet: &Subnet, program: &str, setup: &str) -> Result<()> {
        let commit = r#"cd /forge/subnet; printf %s "$0" >validator.py; git add .
            git -c user.name=owner -c user.email=owner@git.example commit --quiet --message=first"#;
        subnet.exec("forge", "forge", &["sh", "-ec", commit, program])?;
        let script = format!(
            r#"git clone --quiet "http://USER:PASSWORD@$FORGE/subnet"; cd subnet; /usr/bin/python3 -m venv --without-pip .venv
            {setup}
            pm2 start validator.py --name sn7 --interpreter "$PWD/.venv/bin/python" -- --netuid 7 --wallet.name owner --wallet.hotkey validator"#
        );
        self.run(&script).map(drop)
    }

    /// Starts a Docker daemon with files of its own. It has no bridge, so containers must share the machine's network.
    pub(crate) fn start_docker(&mut self, flags: &str) -> Result<()> {
        self.variables.extend([
            ("COMPOSE", env::var("COMPOSE").context("COMPOSE is not set")?),
            ("DOCKER_HOST", format!("unix://{}/docker.sock", self.home.path().display())),
            ("K3S_DATA_DIR", format!("{}/k3s", self.home.path().display())),
            ("MORE_PATH", directory_of(&e2e::packages::unpacked("docker", "docker.io")?)?),
        ]);
        self.run(r#"mkdir -p .docker/cli-plugins; ln -s "$COMPOSE" .docker/cli-plugins/docker-compose"#)?;
        let daemon = format!(
            "exec unshare --mount sh -ec 'mount -t tmpfs run /run; echo {{}} >/run/config; exec {} --config-file=/run/config {flags} \
             --host=$DOCKER_HOST --data-root=/run/data --storage-driver=overlay2 --bridge=none --iptables=false --ip-forward=false --log-level=error' >docker.log 2>&1",
            e2e::packages::unpacked("dockerd", "docker.io")?.display()
        );
        self.docker = Some(self.shell(&daemon).spawn()?);
        wait_until(PATIENCE, "Docker", || self.run("docker version")).map(drop)
    }

    pub(crate) fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.home.path().join(file);
        fs::create_dir_all(path.parent().context("the file has no directory")?)?;
        Ok(fs::write(path, text)?)
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("/bin/bash");
        shell.env_clear().envs(self.plugin.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.envs(self.variables.clone()).env("HOME", self.home.path()).current_dir(&self.home);
        let prelude = r#"export PATH=$HOME/bin:$PATH:${MORE_PATH:-/usr/bin}:/usr/bin:/bin:/usr/sbin
            adopt() { kubectl mycelium adopt --namespace=$NAMESPACE --network=$ADOPT_NETWORK $FLAGS ${INSTALL:+--install="$INSTALL"} "$@"; }"#;
        shell.args(["-ec", &format!("{prelude}\n{script}")]);
        shell
    }

    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let (status, output, errors) = command::finish(&mut self.shell(script), b"")?;
        ensure!(status.success(), "`{script}` has failed:\n{output}{errors}");
        Ok(output.trim().into())
    }

    #[expect(clippy::print_stdout, reason = "the manual takes its outputs from here")]
    pub(crate) fn adopt(&self, arguments: &str, succeeds: bool, expected: &[&str]) -> Result<()> {
        let (status, output, _) = command::finish(&mut self.shell(&format!("adopt {arguments} 2>&1")), b"")?;
        println!("$ adopt {arguments}\n{output}");
        ensure!(status.success() == succeeds, "`adopt {arguments}` has ended with {status}:\n{output}");
        for text in expected {
            ensure!(output.contains(text), "`adopt {arguments}` has not printed `{text}`:\n{output}");
        }
        Ok(())
    }

    /// Sends a signal as a terminal does, when the command has printed a text. Returns its output.
    pub(crate) fn interrupt(&self, arguments: &str, text: &str, signal: &str) -> Result<String> {
        self.interrupt_with(arguments, text, &format!("kill -{signal} -- -$GROUP"))
    }

    /// `script` has the process group of the command in `GROUP`.
    pub(crate) fn interrupt_with(&self, arguments: &str, text: &str, script: &str) -> Result<String> {
        let mut shell = self.shell(&format!("adopt {arguments} 2>&1"));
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

    pub(crate) fn until_output(&self, script: &str, expected: &str) -> Result<()> {
        wait_until(PATIENCE, &format!("`{script}` to print `{expected}`"), || {
            let output = self.run(script)?;
            ensure!(output == expected, "it prints `{output}`");
            Ok(())
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // A worker that still waits would start the old validator again after the test.
        let _ = self.run(r#"for record in .local/state/mycelium/adopt/*; do touch "$record"/{taken-over,interrupted}; flock -w 20 "$record/lock" true; done"#);
        let _ = self.run("[ ! -e .pm2/pm2.pid ] || pm2 kill");
        if let Some(mut daemon) = self.docker.take() {
            let _ = self.run(&format!(
                "docker ps --quiet | xargs --no-run-if-empty docker rm --force || true; kill {}",
                daemon.id()
            ));
            let _ = daemon.wait();
        }
    }
}

fn directory_of(program: &Path) -> Result<String> {
    Ok(program.parent().context("the program has no directory")?.display().to_string())
}
