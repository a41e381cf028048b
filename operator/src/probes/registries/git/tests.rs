//! Tests against a real `git http-backend`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use super::*;
use crate::model::feed::Protocol;

/// A private repository whose default branch `trunk` has the commits `one`, `two` and `three`.
struct Server {
    directory: tempfile::TempDir,
    process: Child,
    url: String,
}

impl Server {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("python3");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../e2e/subnet/forge.py")).arg(directory.path());
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let port = BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let server = Self { directory, process, url: format!("http://127.0.0.1:{port}") };
        std::fs::create_dir(server.directory.path().join("subnet")).unwrap();
        server.git("init --initial-branch=trunk");
        for (message, refs) in
            [("one", "tag v1.9.0;branch next-old"), ("two", "tag -m. v1.10.0"), ("three", "tag 2.0.0")]
        {
            server.git(&format!("commit --allow-empty -m{message}"));
            refs.split(';').for_each(|command| drop(server.git(command)));
        }
        server
    }

    fn git(&self, words: &str) -> String {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=owner", "-c", "user.email=owner@git.example"]).env("GIT_CONFIG_GLOBAL", "/dev/null");
        let output = git.args(words.split(' ')).current_dir(self.directory.path().join("subnet")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().into()
    }

    /// Returns the ref name and message of the newest commit, or the reason for the failure.
    async fn newest(&self, repository: &str, name: &str, password: &str) -> String {
        let selector =
            if name.starts_with('^') { Selector::Versions(name.parse().unwrap()) } else { Selector::Tag(name.into()) };
        let feed =
            Feed { registry: self.url.clone(), repository: repository.into(), selector, protocol: Protocol::Git };
        match check(feed, RegistryAuth::Basic("USER".into(), password.into())).await {
            Ok(release) => format!("{} {}", release.tag, self.git(&format!("show -s --format=%s {}", release.digest))),
            Err(problem) => problem.reason.into(),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[tokio::test]
async fn branches_tags_and_versions_lead_to_their_commits() {
    let server = Server::start();
    for (name, expected) in [
        (HEAD, "trunk three"),
        ("next-old", "next-old one"),
        ("refs/tags/v1.9.0", "v1.9.0 one"),
        ("v1.10.0", "v1.10.0 two"),
        ("^1", "v1.10.0 two"),
        ("next", reason::IMAGE_NOT_FOUND),
        ("^3", reason::IMAGE_NOT_FOUND),
    ] {
        assert_eq!(server.newest("subnet", name, "PASSWORD").await, expected);
    }
}

#[tokio::test]
async fn a_short_tag_is_a_version_and_an_unreadable_one_is_named() {
    let server = Server::start();
    server.git("tag v1.11");
    server.git("tag release/1.12.0");
    let selector = Selector::Versions("^1".parse().unwrap());
    let feed = Feed { registry: server.url.clone(), repository: "subnet".into(), selector, protocol: Protocol::Git };
    let release = check(feed, RegistryAuth::Basic("USER".into(), "PASSWORD".into())).await.unwrap();
    assert_eq!(release.tag, "v1.11");
    assert!(release.skipped.unwrap().contains("`release/1.12.0`"));
}

#[tokio::test]
async fn a_login_follows_a_renamed_repository_but_not_to_another_server() {
    let server = Server::start();
    assert_eq!(server.newest("renamed/subnet", HEAD, "PASSWORD").await, "trunk three");
    for (repository, password) in [("moved/subnet", "PASSWORD"), ("subnet", "wrong"), ("other", "PASSWORD")] {
        assert_eq!(server.newest(repository, HEAD, password).await, reason::REGISTRY_DENIED, "{repository}");
    }
}

#[test]
fn a_list_must_be_whole_and_name_commits() {
    let line = format!("0031{} HEAD", "a".repeat(40));
    assert_eq!(parse(format!("{line}0000").as_bytes()).unwrap().len(), 1);
    for body in [&line, &line[..20], &format!("{}0000", line.replace('a', "-")), "0002", "<html>", ""] {
        assert_eq!(parse(body.as_bytes()), None, "{body}");
    }
}
