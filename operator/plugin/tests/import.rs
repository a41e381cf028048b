//! Runs `kubectl mycelium import` as a binary. The cluster tests check that Kubernetes accepts its output for the
//! samples.

#![cfg(test)]

#[path = "import/bad_input.rs"]
mod bad_input;
#[path = "import/compose.rs"]
mod compose;
#[path = "import/docker.rs"]
mod docker;
#[path = "import/dotenv.rs"]
mod dotenv;
#[path = "import/firewall.rs"]
mod firewall;
#[path = "import/git.rs"]
mod git;
#[path = "import/host_services.rs"]
mod host_services;
#[path = "import/jlist.rs"]
mod jlist;
#[path = "import/keys.rs"]
mod keys;
#[path = "import/meaning.rs"]
mod meaning;
#[path = "import/miners.rs"]
mod miners;
#[path = "import/pm2.rs"]
mod pm2;
#[path = "import/scores.rs"]
mod scores;
#[path = "import/services.rs"]
mod services;
#[path = "import/variables.rs"]
mod variables;

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/import/samples");
/// Substrate's public development mnemonic.
const PHRASE: &str = "bottom drive obey lake curtain smoke basket hold race lonely fit walk";
const SEED: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Returns whether a text contains a test secret. Every test secret includes one of these words.
fn has_secret(text: &str) -> bool {
    ["hidden", "curtain", SEED].iter().any(|word| text.contains(word))
}

/// A directory in which the plugin runs.
struct Project(TempDir);

impl Project {
    fn new(files: &[(&str, &str)]) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        for (name, text) in files {
            project.write(name, text);
        }
        project
    }

    /// Copies a sample, applying `change` to each file.
    fn changed_sample(name: &str, change: impl Fn(String) -> Vec<u8>) -> Self {
        let project = Self::new(&[]);
        for entry in fs::read_dir(Path::new(SAMPLES).join(name)).unwrap().map(Result::unwrap) {
            project.write(entry.file_name(), change(fs::read_to_string(entry.path()).unwrap()));
        }
        project
    }

    fn sample(name: &str) -> Self {
        Self::changed_sample(name, String::into_bytes)
    }

    /// Creates a Compose file with a single service, to which `lines` are appended starting at line 4.
    fn validator(lines: &str) -> Self {
        let lines = lines.replace('\n', "\n    ");
        Self::new(&[("compose.yaml", &format!("services:\n  validator:\n    image: subnet\n    {lines}\n"))])
    }

    fn write(&self, name: impl AsRef<Path>, content: impl AsRef<[u8]>) -> &Self {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        self
    }

    /// Runs the import without kubectl. Returns its output, or `None` if it failed, and its standard error.
    fn run(&self, args: &[&str], input: &str) -> (Option<Value>, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-mycelium"));
        command.args(["import", "--output=json"]).args(args).current_dir(&self.0);
        command.env_clear().env("HOME", self.0.path()).env("OF_SHELL", "hidden-shell");
        command.env("MYCELIUM_ETC", self.0.path().join("etc"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(!has_secret(&notes) && !notes.contains('\x1b'), "{notes}");
        if output.status.success() {
            return (Some(serde_json::from_slice(&output.stdout).unwrap()), notes);
        }
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{notes}");
        (None, notes)
    }

    fn import(&self, args: &[&str]) -> Imported {
        let (list, notes) = self.run(args, "");
        let objects = list.unwrap_or_else(|| panic!("{notes}"))["items"].as_array().unwrap().clone();
        for object in objects.iter().filter(|object| object["kind"] != "Secret") {
            assert!(!has_secret(&object.to_string()), "{object}");
        }
        Imported { objects, notes }
    }

    fn compose(&self) -> Imported {
        self.import(&["compose.yaml", "--netuid=7"])
    }

    #[track_caller]
    fn fails(&self, args: &[&str], place: &str, message: &str) {
        let (list, notes) = self.run(args, "");
        assert!(list.is_none() && notes.starts_with(&format!("error: {place}")) && notes.contains(message), "{notes}");
    }
}

#[derive(Debug, PartialEq)]
struct Imported {
    objects: Vec<Value>,
    notes: String,
}

impl Imported {
    fn workload(&self) -> &Value {
        self.objects.last().unwrap()
    }

    fn spec(&self) -> &Value {
        &self.workload()["spec"]
    }

    fn pod(&self) -> &Value {
        &self.spec()["template"]["spec"]
    }

    fn names(&self, list: &str) -> Vec<&str> {
        items(&self.pod()[list]).map(|container| container["name"].as_str().unwrap()).collect()
    }

    fn container(&self, name: &str) -> &Value {
        let mut all = items(&self.pod()["containers"]).chain(items(&self.pod()["initContainers"]));
        all.find(|container| container["name"] == name).unwrap()
    }

    /// Returns an environment variable as the container sees it. `GATEWAY` stands for the endpoint that the operator
    /// sets.
    fn variable(&self, container: &str, name: &str) -> Option<String> {
        let own = items(&self.container(container)["env"]).find(|variable| variable["name"] == name);
        own.map(|variable| self.expand(container, &variable["value"])).or_else(|| self.secret(container, name))
    }

    fn secret(&self, container: &str, name: &str) -> Option<String> {
        let secret = &self.container(container)["envFrom"][0]["secretRef"]["name"];
        let secret = self.objects.iter().find(|object| object["metadata"]["name"] == *secret)?;
        secret["stringData"][name].as_str().map(Into::into)
    }

    /// Returns a container's command and arguments, with variables expanded.
    fn command(&self, name: &str) -> Vec<String> {
        let container = self.container(name);
        items(&container["command"]).chain(items(&container["args"])).map(|word| self.expand(name, word)).collect()
    }

    /// Expands `$$` and `$(NAME)` as Kubernetes does.
    fn expand(&self, container: &str, text: &Value) -> String {
        let expand = |part: &str| {
            let mut pieces = part.split("$(");
            let start = pieces.next().unwrap().to_owned();
            pieces.map(|piece| piece.split_once(')').unwrap()).fold(start, |text, (name, rest)| {
                let value =
                    if name == "BT_CHAIN_ENDPOINT" { "GATEWAY".into() } else { self.secret(container, name).unwrap() };
                text + &value + rest
            })
        };
        text.as_str().unwrap().split("$$").map(expand).collect::<Vec<_>>().join("$")
    }

    #[track_caller]
    fn warns(&self, place: &str, message: &str) {
        self.says("warning", place, message);
    }

    #[track_caller]
    fn says(&self, level: &str, place: &str, message: &str) {
        let start = format!("{level}: {place}: ");
        assert!(self.notes.lines().any(|line| line.starts_with(&start) && line.contains(message)), "{}", self.notes);
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
