//! A pm2 app's `.env` file, compared with the real python-dotenv.

use std::collections::BTreeMap;
use std::env;
use std::path::PathBuf;
use std::process::Command;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use crate::Project;
use crate::git::clone_of;

/// Prints the environment after `load_dotenv()` for each file, or `null` if that fails, as it does for a quoted name
/// that contains `=`.
const LOAD: &str = "
import dotenv, json, os, sys
results = []
for path in sys.argv[1:]:
    os.environ.clear()
    os.environ['OF_PM2'] = 'pm2'
    try:
        dotenv.load_dotenv(path)
        results.append(dict(os.environ))
    except ValueError:
        results.append(None)
print(json.dumps(results))";
const NAMES: [&str; 4] = ["A", "B", "C", "OF_PM2"];
const STARTS: [&str; 9] = ["", "", "", "", " ", "export ", "export", "#", "'"];
const SEPARATORS: [&str; 9] = ["=", "=", "=", "=", " = ", "=\t", ": ", "'=", ""];
const PIECES: [&str; 32] = [
    "x",
    "é",
    "7",
    " ",
    "\t",
    "\u{a0}",
    "\x1c",
    "#",
    " #",
    "=",
    ":",
    "-",
    "'",
    "\"",
    "\\",
    "\\n",
    "\\a",
    "\\'",
    "\\\"",
    "\\\\",
    "\n",
    "$",
    "$$",
    "$A",
    "${",
    "}",
    "${A}",
    "${B}",
    "${OF_PM2}",
    "${UNSET}",
    "${C:-d}",
    "${A:?}",
];
const LINE_ENDS: [&str; 6] = ["\n", "\n", "\r\n", "\n\n", " # comment\n", " \n"];

fn random_file(random: &mut StdRng) -> String {
    let mut text = String::new();
    for _ in 0..random.random_range(1..8) {
        let quote = *["", "", "'", "\""].choose(random).unwrap();
        for choices in [&STARTS[..], &NAMES, &SEPARATORS, &[quote]] {
            text += choices.choose(random).unwrap();
        }
        for _ in 0..random.random_range(0..6) {
            text += PIECES.choose(random).unwrap();
        }
        text += quote;
        text += LINE_ENDS.choose(random).unwrap();
    }
    text
}

fn python_dotenv(project: &Project, files: &[String]) -> Vec<Option<BTreeMap<String, String>>> {
    let default = || env::home_dir().unwrap().join(".cache/mycelium");
    let python = env::var_os("MYCELIUM_HOME").map_or_else(default, PathBuf::from).join("venv/bin/python");
    let output = Command::new(python).args(["-c", LOAD]).args(files).current_dir(&project.0).output();
    let output =
        output.expect("this test needs the Python packages of the tests: run `make test` once to install them");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn any_file_gives_the_values_of_python_dotenv() {
    let seed = env::var("TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let apps = json!({ "apps": [{ "script": "validator.py", "env": { "OF_PM2": "pm2" } }] });
    let (mut random, project) = (StdRng::seed_from_u64(seed), Project::new(&[("apps.json", &apps.to_string())]));
    let texts: Vec<_> = (0..300).map(|_| random_file(&mut random)).collect();
    let files: Vec<_> = (0..texts.len()).map(|number| format!("{number}.env")).collect();
    for (file, text) in files.iter().zip(&texts) {
        project.write(file, text);
    }
    let mut compared = 0;
    for ((file, text), expected) in files.iter().zip(&texts).zip(python_dotenv(&project, &files)) {
        let imported = project.import(&["apps.json", "--netuid=7", "--image=subnet", "--env-file", file]);
        let Some(expected) = expected else { continue };
        for name in NAMES {
            assert_eq!(
                imported.variable("validator", name).as_ref(),
                expected.get(name),
                "seed {seed}, {name}: {text:?}"
            );
        }
        compared += expected.len() - 1;
    }
    assert!(compared > 150, "too few lines were valid: {compared}");
}

#[test]
fn dollar_signs_stay_and_home_is_a_path_that_moves_into_the_pod() {
    let project = clone_of("https://git.example/s");
    // This clone is also the home directory.
    project.write(".env", "A=xy$$7\nB=xy$Qr7\nDATA_DIR=${HOME}/.bittensor/state\nnot an assignment\nC=1");
    let imported = project.import(&["pm2 start validator.py -- --netuid 7"]);
    let values = ["A", "B", "DATA_DIR", "C"].map(|name| imported.secret("validator", name).unwrap());
    assert_eq!(values, ["xy$$7", "xy$Qr7", "/code/subnet/.bittensor/state", "1"]);
    imported.warns(".env:4", "python-dotenv skips it");
}
