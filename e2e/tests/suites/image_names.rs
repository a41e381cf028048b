//! Checks that no default or example names an image that somebody else could publish. This matters because the sidecar
//! image has access to the hotkey.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use e2e::command;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Official images of Docker Hub have no `/`. These belong to the Kubernetes project and to the makers of the chain.
const KNOWN: [&str; 3] = ["docker.io/library/", "kindest/node:", "ghcr.io/raofoundation/subtensor:"];

/// Whether the host of an image is not reserved. A name without a host belongs to Docker Hub.
fn can_be_claimed(image: &str) -> bool {
    // `repository:` can also name a git repository.
    let image = image.split_once("://").map_or(image, |(_, rest)| rest);
    let Some((host, _)) = image.split_once('/') else { return false };
    let host = host.split(':').next().unwrap_or(host);
    let reserved =
        host == "localhost" || [".example", ".example.com", ".invalid"].iter().any(|end| host.ends_with(end));
    !(reserved || KNOWN.iter().any(|start| image.starts_with(start)))
}

/// The names that follow `image:`, `repository:` and `--image=` in YAML, JSON and commands.
fn images(line: &str) -> Vec<&str> {
    let rests = ["image: ", "image\": ", "repository: ", "--image=", "repository="];
    let rests = rests.iter().flat_map(|key| line.split(key).skip(1));
    let is_part = |sign: char| sign.is_ascii_alphanumeric() || "./:_-".contains(sign);
    rests.filter_map(|rest| rest.trim_start_matches(['"', '\'']).split(|sign| !is_part(sign)).next()).collect()
}

#[test]
fn names_without_a_reserved_host_are_recognised() {
    let claimable = |line| images(line).into_iter().any(can_be_claimed);
    for line in ["repository: me/sidecar", r#"{ "image": "ghcr.io/me/a:1" }"#, "run --image=docker.io/me/a"] {
        assert!(claimable(line), "{line}");
    }
    for line in ["image: python:3.12", "image: localhost/mycelium/a:dev", "image: registry.example:5000/a"] {
        assert!(!claimable(line), "{line}");
    }
    assert!(claimable("repository: https://github.com/me/a") && !claimable("repository: https://git.example/a"));
}

#[test]
fn no_file_names_an_image_that_can_be_claimed() -> Result<()> {
    let files = command::run(Command::new("git").arg("ls-files").current_dir(CHECKOUT))?;
    let for_users = ["README.md", "kind-config.yaml", "charts/", "crds/examples/", "docs/", "e2e/quickstart"];
    let mut found = Vec::new();
    for file in files.lines() {
        let Ok(text) = fs::read_to_string(Path::new(CHECKOUT).join(file)) else { continue };
        // Tests may parse any name, but none may run Mycelium's own images from Docker Hub.
        let counts =
            |image: &str| for_users.iter().any(|start| file.starts_with(start)) || image.starts_with("mycelium/");
        let claimable = text.lines().flat_map(images).filter(|image| can_be_claimed(image) && counts(image));
        found.extend(claimable.map(|image| format!("{file}: {image}")));
    }
    ensure!(found.is_empty(), "use a reserved host, such as `registry.example/` or `localhost/`: {found:#?}");
    Ok(())
}

#[test]
fn chart_without_an_image_fails_with_the_fix() -> Result<()> {
    let helm = e2e::packages::helm()?;
    let parts = ["operator", "sidecar", "devchain"];
    for missing in parts {
        let others = parts.iter().filter(|part| **part != missing);
        let mut template = Command::new(&helm);
        template.args(["template", "charts/mycelium", "--kube-version=1.33.0", "--set=devchain.enabled=true"]);
        template.args(others.map(|part| format!("--set={part}.image.repository=localhost/{part}")));
        let error =
            command::run(template.current_dir(CHECKOUT)).err().with_context(|| format!("{missing} has a default"))?;
        let error = format!("{error:#}");
        ensure!(error.contains(&format!("{missing}.image.repository is empty: run `make install")), "{error}");
    }
    Ok(())
}
