//! Runs a pm2 app from a git revision, as `docs/git.md` describes.

use anyhow::{Result, ensure};
use serde_json::json;

use super::service::{Condition, Mount, Service, Source};
use super::text::{Origin, Text};
use super::variables::Variable;

pub(super) const IMAGE: &str = "python:3.12";

const INSTALL: &str = r#"git init --quiet /code/subnet
cd /code/subnet
git fetch --quiet --depth=1 "$REPOSITORY" "$REVISION"
git checkout --quiet --force FETCH_HEAD
python3 -m venv --clear /code/venv
if [ -f requirements.txt ]; then /code/venv/bin/pip install --no-cache-dir --requirement requirements.txt; fi
if [ -f setup.py ] || grep -qs '^\[project\]\|^\[tool.poetry\]' pyproject.toml; then /code/venv/bin/pip install --no-cache-dir --editable .; fi
"#;

pub(super) fn revision(text: &str) -> Result<String> {
    let is_hash = matches!(text.len(), 40 | 64) && text.bytes().all(|c| c.is_ascii_hexdigit());
    ensure!(is_hash, "enter the full hash of a commit: `git rev-parse HEAD` prints it");
    Ok(text.to_lowercase())
}

/// Lets the apps run in the checkout, and returns the service that installs it.
pub(super) fn installer(apps: &mut [Service], repository: &str, revision: &str) -> Service {
    let place = apps[0].place.clone();
    let code =
        || Mount { place: place.clone(), source: Source::Temporary, target: "/code".into(), is_read_only: false };
    let mut installer = Service::new("install", &place);
    installer.image.clone_from(&apps[0].image);
    installer.entrypoint = ["sh", "-euc", INSTALL].map(Text::from).into();
    installer.container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    installer.mounts.push(code());
    // The URL of a private repository has a token.
    let repository = Text::new(repository, if repository.contains('@') { Origin::Secret } else { Origin::File });
    for (name, text) in [("REPOSITORY", repository), ("REVISION", revision.into())] {
        installer.environment.insert(name.into(), Variable { text, place: place.clone() });
    }
    for app in apps {
        let directory = app.container["workingDir"].as_str().unwrap_or_default().trim_start_matches("./");
        app.container["workingDir"] = json!(format!("/code/subnet/{directory}").trim_end_matches('/'));
        // Scripts of the app find `python` of the virtual environment too.
        app.entrypoint.splice(0..0, ["sh", "-c", r#". /code/venv/bin/activate && exec "$@""#, "sh"].map(Text::from));
        app.mounts.push(code());
        app.dependencies.insert(installer.name.clone(), (Condition::Completed, place.clone()));
    }
    installer
}
