//! Finds the host paths in a running app's command and environment variables, so that `adopt` can check them for data.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::migrate::import::service::Service;
use crate::migrate::import::settings::WALLET_PATH;
use crate::migrate::import::source::{normalised, on_disk};
use crate::migrate::import::text::Text;

/// The characters that can delimit a path in a URL, a list or a shell command.
const SEPARATORS: [char; 11] = [' ', '=', ':', ',', ';', '?', '"', '\'', '<', '>', '&'];

/// Fills in `service.named_paths`. `directory` is the app's working directory.
pub(super) fn collect(words: &mut [Text], service: &mut Service, directory: &Path, clone: Option<&Path>) {
    service.entrypoint = words.to_vec();
    let wallets = WALLET_PATH.find(service).map(|(path, _)| on_disk(Path::new(&path)));
    let variables = service.environment.iter_mut().map(|(name, variable)| (name.as_str(), &mut variable.text));
    for (name, text) in words.iter_mut().map(|word| ("the command", word)).chain(variables) {
        make_absolute(text, directory, clone);
        for path in paths_in(&text.reveal()) {
            if wallets.as_ref().is_none_or(|wallets| !path.starts_with(wallets)) {
                service.named_paths.entry(path).or_insert(name.into());
            }
        }
    }
}

/// Makes a relative path absolute if it leads out of the clone, because it would lead somewhere else in the pod.
fn make_absolute(text: &mut Text, directory: &Path, clone: Option<&Path>) {
    let value = text.assignment().map_or(text.clone(), |(_, value)| value);
    let path = normalised(&directory.join(value.reveal()));
    if value.reveal().starts_with("../") && path.exists() && clone.is_some_and(|clone| !path.starts_with(clone)) {
        let absolute = Text::new(&path.to_string_lossy(), value.0[0].1);
        text.0.splice(text.0.len() - value.0.len().., absolute.0);
    }
}

/// Returns the paths in `text` that exist on the host.
fn paths_in(text: &str) -> BTreeSet<PathBuf> {
    let text = text.replace("${HOME}", "~").replace("$HOME", "~");
    let mut paths = BTreeSet::new();
    let mut starts = [0].into_iter().chain(text.match_indices(SEPARATORS).map(|(at, _)| at + 1)).peekable();
    while let Some(start) = starts.next() {
        let rest = &text[start..];
        // In a URL, two slashes introduce a hostname.
        let is_host = rest.starts_with("//") && !rest.starts_with("///");
        if is_host || !(rest.starts_with('/') || rest.starts_with("~/")) {
            continue;
        }
        // A file name can contain a separator, so take the longest path that exists.
        let ends: Vec<_> = rest.match_indices(SEPARATORS).map(|(at, _)| at).chain([rest.len()]).take(8).collect();
        let mut candidates = ends.into_iter().rev().map(|end| (end, normalised(&on_disk(Path::new(&rest[..end])))));
        if let Some((end, path)) = candidates.find(|(_, path)| path.exists()) {
            paths.insert(path);
            while starts.next_if(|next| *next < start + end).is_some() {}
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_in_flags_urls_lists_and_commands() {
        let root = tempfile::tempdir().unwrap();
        for name in ["my", "my scores", "clone"] {
            std::fs::create_dir(root.path().join(name)).unwrap();
        }
        for (text, expected) in [
            ("ROOT/my scores", &["my scores"][..]),
            ("--directory=ROOT/my/", &["my"]),
            ("sqlite:///ROOT/my?mode=rw", &["my"]),
            ("run --a 'ROOT/my scores' --b ROOT/missing:ROOT/my --c", &["my", "my scores"]),
            ("--directory=../my", &["my"]),
            ("../clone https:/ROOT/my", &[]),
        ] {
            let (mut text, clone) =
                (Text::from(&*text.replace("ROOT", root.path().to_str().unwrap())), root.path().join("clone"));
            make_absolute(&mut text, &clone, Some(&clone));
            let expected: BTreeSet<_> = expected.iter().map(|name| root.path().join(name)).collect();
            assert_eq!(paths_in(&text.reveal()), expected, "{text}");
        }
    }
}
