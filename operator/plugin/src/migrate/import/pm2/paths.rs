//! Rewrites the host paths in a pm2 app to container paths, or warns about them.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use crds::v1alpha1::source::{HOME, WORK_TREE};
use serde_json::json;

use super::named_paths;
use crate::migrate::import::Context;
use crate::migrate::import::service::Service;
use crate::migrate::import::settings::WALLET_PATH;
use crate::migrate::import::source::{Level, Place, on_disk};
use crate::migrate::import::text::Text;

/// Directories that exist in the pod, because the image has them or the printed steps copy them.
const PRESENT: [&str; 8] =
    [WORK_TREE, "/code/home/.bittensor", "/code/home/.cache", "/bin", "/dev", "/etc", "/tmp", "/usr"];

pub(super) fn relocate(
    words: &mut [Text],
    mut directory: Option<(String, Place)>,
    service: &mut Service,
    context: &Context,
) {
    let is_on_host = |path: &str| ["/home/", "/root/", "/Users/", "~"].iter().any(|home| path.starts_with(home));
    if let Some(program) = words.first_mut() {
        let path = program.reveal();
        if path.rsplit_once('/').is_some_and(|(_, name)| name.starts_with("python")) {
            service.pythons.splice(0..0, on_disk(Path::new(&path)).ancestors().nth(2).map(Into::into));
            service.report.add(
                Level::Harmless,
                &service.place,
                "the Python path is replaced by the container's `python3`",
            );
            *program = "python3".into();
        }
    }
    let clone = context.repository.as_ref().and_then(|repository| repository.clone.as_deref());
    if let Some((directory, _)) = directory.as_ref().filter(|_| context.is_running) {
        named_paths::collect(words, service, Path::new(directory), clone);
    }
    if let Some(clone) = clone {
        let in_clone =
            |path: &str| Some(on_disk(Path::new(path)).strip_prefix(clone).ok()?.to_string_lossy().into_owned());
        let left = move_to_pod(words, service, clone);
        // `adopt` needs no warning, because it checks the contents of these paths itself.
        if !left.is_empty() && !context.is_running {
            let names = Vec::from_iter(left).join(", ");
            let message = format!(
                "a path in {names} is not copied: only the clone and the home directory `{HOME}` are persistent, so copy it there"
            );
            service.report.warn(&service.place, message);
        }
        directory = directory.map(|(path, place)| (in_clone(&path).unwrap_or(path), place));
    }
    if let Some((directory, place)) = directory.filter(|(directory, _)| !matches!(directory.as_str(), "." | "./" | ""))
    {
        let prefix = format!("{}/", directory.trim_end_matches('/'));
        let is_absolute = directory.starts_with(['/', '~']);
        for word in words.iter_mut().filter(|word| is_absolute && word.reveal().starts_with(&prefix)) {
            *word = word.slice(prefix.chars().count()..word.0.len());
        }
        // A relative directory is inside the repository. An absolute directory may exist in the image.
        let is_kept = if context.repository.is_some() { !is_absolute } else { is_absolute && !is_on_host(&prefix) };
        if is_kept {
            service.container["workingDir"] = json!(Path::new(WORK_TREE).join(directory.trim_start_matches("./")));
        } else {
            service.report.left_out(&place, "cwd", "the app starts in the directory of its image or repository");
        }
    }
    if words.iter().map(Text::reveal).any(|word| word.contains("bin/activate") || word.contains("conda activate")) {
        service.report.warn(&service.place, "the pod has its own environment: pass --command without `activate`");
    }
    if words.iter().map(Text::reveal).any(|word| is_on_host(&word) && !word.contains("wallets")) {
        service
            .report
            .warn(&service.place, "the command has a path in a home directory: check that the container has it");
    }
}

/// Replaces the directory `old` wherever a path starts with it, including inside a flag, a URL or a script.
fn replace(text: &mut Text, old: &Path, new: &str) {
    let old: Vec<char> = old.to_string_lossy().chars().collect();
    let is_part = |sign: Option<&(char, _)>| sign.is_some_and(|(c, _)| c.is_alphanumeric() || "._-".contains(*c));
    for start in (0..text.0.len()).rev() {
        let end = start + old.len();
        let is_there = text.0[start..].iter().map(|(c, _)| c).take(old.len()).eq(&old);
        // In `mysql://root:password@db`, `/root` is not a directory.
        let is_login = matches!(text.0[..start], [.., (':', _), ('/', _)]);
        if old.len() > 1 && is_there && !is_login && !is_part(text.0[..start].last()) && !is_part(text.0.get(end)) {
            text.0.splice(start..end, Text::new(new, text.0[start].1).0);
        }
    }
}

/// Returns whether the text contains a path that exists on the host but not in the pod.
fn is_left_behind(text: &Text) -> bool {
    text.reveal().split([' ', '=', ':']).map(Path::new).any(|path| {
        let exists = path.has_root() && path.parent().is_some() && path.exists();
        (exists || path.starts_with(HOME)) && !PRESENT.iter().any(|present| path.starts_with(present))
    })
}

/// Rewrites paths in the clone and the home directory to their locations in the pod. Returns the settings that still
/// name a path that the pod does not have.
fn move_to_pod(words: &mut [Text], service: &mut Service, clone: &Path) -> BTreeSet<String> {
    let home = if service.environment.contains_key("HOME") { None } else { env::home_dir() };
    let rewrite = |text: &mut Text| {
        replace(text, clone, WORK_TREE);
        let Some(home) = &home else { return };
        if let Ok(below) = clone.strip_prefix(home) {
            replace(text, &Path::new("~").join(below).components().collect::<PathBuf>(), WORK_TREE);
        }
        replace(text, home, HOME);
    };
    service.entrypoint = words.to_vec();
    let wallets = WALLET_PATH.find(service);
    let variables = service.environment.iter_mut().map(|(name, variable)| (name.as_str(), &mut variable.text));
    let mut left = BTreeSet::new();
    for (name, text) in words.iter_mut().map(|word| ("the command", word)).chain(variables) {
        // Leave the wallet path unchanged, because the wallet is mounted at the path that the app names.
        let is_wallet = wallets.as_ref().is_some_and(|(path, _)| text.reveal().contains(path));
        if is_wallet && !text.reveal().contains(' ') {
            continue;
        }
        rewrite(text);
        // A whole command line can contain other paths too, so it was rewritten. Restore the wallet path.
        if let Some((path, _)) = wallets.as_ref().filter(|_| is_wallet) {
            let mut rewritten = Text::from(path.as_str());
            rewrite(&mut rewritten);
            replace(text, Path::new(&rewritten.reveal()), path);
        }
        if is_left_behind(text) {
            left.insert(name.to_owned());
        }
    }
    if home.is_some_and(|home| home.join(".netrc").exists()) {
        let message = "`~/.netrc` is not copied: if the app needs one of its logins, \
            such as the one from `wandb login`, set the matching environment variable with --env";
        service.report.warn(&service.place, message);
    }
    left
}
