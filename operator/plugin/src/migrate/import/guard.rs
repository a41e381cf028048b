//! Keeps wallet keys out of the output, the uploaded files and the messages.
//!
//! A hotkey stops the import, unless the user passes `--mount-hotkey`. An environment variable that contains a coldkey
//! is left out. A coldkey in a file or a command stops the import, because `import` cannot edit those.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};

use super::service::{Mount, Service, Source};
use super::source::{Place, on_disk};
use super::text::{Origin, Text};
use super::variables::Environment;
use super::{Args, volumes};
use crate::host::keys::{self, Kind};
use crate::output::{flag, shell};

/// A detected wallet key. `name` is how flags such as `--not-a-key` refer to it: the name of a variable or file,
/// `command` or `healthcheck`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: Kind,
    name: String,
}

pub(super) struct Guard<'a> {
    args: &'a Args,
    /// The variables that contain keys, with their values. This detects a seed even after `${NAME}` has copied it under
    /// another name.
    known: BTreeSet<(Key, String)>,
}

impl<'a> Guard<'a> {
    pub(super) fn new(args: &'a Args) -> Self {
        Self { args, known: BTreeSet::new() }
    }

    pub(super) fn remember(&mut self, environment: &Environment) {
        for (name, variable) in environment {
            let value = variable.text.reveal();
            // Ignore short values, such as a password, which can occur in other values by chance.
            if value.len() >= keys::MIN_LENGTH
                && let Some(key) = self.unless_overruled(name, keys::find(name, value.as_bytes()))
            {
                self.known.insert((key, value.trim_start_matches("0x").into()));
            }
        }
    }

    /// Returns the message unchanged, unless it quotes a key. In that case, keeps only its location and adds a generic
    /// text.
    pub(super) fn redact(&self, message: &str) -> String {
        if !self.has_key(message) {
            return message.into();
        }
        let place = message.split_inclusive(": ").next().filter(|place| !self.has_key(place)).unwrap_or_default();
        format!("{place}import cannot use this value, which seems to contain a secret key: remove the key")
    }

    /// Removes the environment variables that the service must not receive, and reports an error for any other key that
    /// the user has not allowed.
    ///
    /// `programs` contains the `--service` flags for the services that receive the wallet.
    pub(super) fn check(&self, service: &mut Service, is_program: bool, programs: &str) -> Result<()> {
        self.visible_fields(service)?;
        for mount in &service.mounts {
            let Some(path) = volumes::uploaded(mount, service) else { continue };
            if on_disk(path).exists() {
                service.report.defer(self.upload(path, mount, is_program));
            } else {
                let message = format!(
                    "`{}` is missing: check that it does not contain a key before you upload it",
                    path.display()
                );
                service.report.warn(&mount.place, message);
            }
        }
        let command = service.entrypoint.iter_mut().chain(&mut service.args).collect();
        service.report.defer(self.command("command", command, &service.args_place, is_program));
        service.report.defer(self.command(
            "healthcheck",
            service.health.test.iter_mut().collect(),
            &service.place,
            is_program,
        ));
        self.variables(service, is_program, programs);
        Ok(())
    }

    /// Fails if a key appears in a field that cannot refer to a Secret.
    fn visible_fields(&self, service: &Service) -> Result<()> {
        let mut fields = vec![service.name.clone(), service.container.to_string()];
        fields.extend(service.image.iter().chain(&service.host_names).chain(service.extra_hosts.keys()).cloned());
        for mount in &service.mounts {
            fields.push(mount.target.clone());
            match &mount.source {
                Source::Bind(path) | Source::Host(path) | Source::Copied(path) => {
                    fields.push(path.display().to_string());
                }
                Source::Volume(name) => fields.push(name.clone()),
                Source::Memory(_) => {}
            }
        }
        if fields.iter().any(|field| self.has_key(field)) {
            bail!(
                "{}: a name, a path or the image seems to contain a secret key: remove it. \
                 If its variable is not a wallet key, pass `--not-a-key=NAME`",
                service.place
            );
        }
        Ok(())
    }

    fn variables(&self, service: &mut Service, is_program: bool, programs: &str) {
        for (name, mut variable) in std::mem::take(&mut service.environment) {
            let value = variable.text.reveal();
            if let Some(key) = self.find(&name, keys::find(&name, value.as_bytes()), &value) {
                if self.args.env.contains(&format!("{name}=")) {
                    continue;
                }
                if let Some(rule) = key.forbidden(is_program) {
                    let reason = if self.is_requested(&key) {
                        let own = &service.name;
                        format!(
                            "`{own}` does not get the hotkey. If it needs it, pass `{programs} {}`",
                            flag("--service", own)
                        )
                    } else {
                        format!("it seems to contain {}, {rule}{}", key.kind.description(), key.way_out())
                    };
                    service.report.left_out(&variable.place, &name, &reason);
                    continue;
                }
                service.report.defer(self.permit(
                    &key,
                    &name,
                    &variable.place,
                    is_program,
                    &format!("pass `{}`", flag("--env", &format!("{name}="))),
                ));
                conceal(&mut variable.text);
            }
            service.environment.insert(name, variable);
        }
    }

    fn command(&self, name: &str, words: Vec<&mut Text>, place: &Place, is_program: bool) -> Result<()> {
        let line = words.iter().map(|word| word.reveal()).collect::<Vec<_>>().join(" ");
        if let Some(key) = self.find(name, keys::find("", line.as_bytes()), &line) {
            self.permit(&key, name, place, is_program, "remove the key from it")?;
            // Conceal every word, because a mnemonic can span many of them.
            words.into_iter().for_each(conceal);
        }
        Ok(())
    }

    /// Checks what `kubectl create secret --from-file` reads: a file, or the files directly in a directory.
    fn upload(&self, path: &Path, mount: &Mount, is_program: bool) -> Result<()> {
        let unreadable =
            |path: &Path| format!("{}: cannot check `{}` for keys: make it readable", mount.place, path.display());
        let target = Path::new(&mount.target);
        let mut files = BTreeSet::from([(path.to_owned(), target.to_owned())]);
        if on_disk(path).is_dir() {
            for entry in fs::read_dir(on_disk(path)).with_context(|| unreadable(path))? {
                let name = entry.with_context(|| unreadable(path))?.file_name();
                files.insert((path.join(&name), target.join(&name)));
            }
        }
        for (file, target) in files.iter().filter(|(file, _)| on_disk(file).is_file()) {
            if let Some(key) = self.in_file(file, target).with_context(|| unreadable(file))? {
                let removal = "mount a copy without the key, or remove the mount";
                self.permit(&key, &file.to_string_lossy(), &mount.place, is_program, removal)?;
            }
        }
        Ok(())
    }

    fn in_file(&self, file: &Path, target: &Path) -> Result<Option<Key>> {
        let real = fs::canonicalize(on_disk(file))?;
        let mut kind = keys::at_path(&real).max(keys::at_path(file));
        let mut content = Vec::new();
        if kind.is_none() {
            File::open(&real)?.take(keys::SEARCHED_BYTES).read_to_end(&mut content)?;
            let names = [file, target].map(|path| path.file_name().unwrap_or_default().to_string_lossy());
            kind = keys::find(&names.join(" "), &content).max(keys::at_path(target));
        }
        Ok(self.find(&file.to_string_lossy(), kind, &String::from_utf8_lossy(&content)))
    }

    /// Returns the most sensitive wallet key in `text`. The candidates are `own`, the kind that the caller has detected
    /// in `text`, and any copies of keys from other variables. A key that `--mount-hotkey` allows ranks last.
    fn find(&self, name: &str, own: Option<Kind>, text: &str) -> Option<Key> {
        let copies = self.known.iter().filter(|(_, value)| text.contains(value)).map(|(key, _)| key.clone());
        let all = copies.chain(self.unless_overruled(name, own));
        all.max_by_key(|key| (!self.is_requested(key), key.kind))
    }

    fn has_key(&self, text: &str) -> bool {
        self.find("", keys::find("", text.as_bytes()), text).is_some()
    }

    fn unless_overruled(&self, name: &str, kind: Option<Kind>) -> Option<Key> {
        let kind = kind?;
        if kind != Kind::Coldkey && self.args.not_a_key.iter().any(|other| other == name) {
            return None;
        }
        Some(Key { kind, name: name.into() })
    }

    fn is_requested(&self, key: &Key) -> bool {
        let Some(names) = &self.args.mount_hotkey else { return false };
        key.kind == Kind::Hotkey || (key.kind == Kind::Unknown && names.contains(&key.name))
    }

    /// Fails unless the service may receive this key in `field`.
    fn permit(&self, key: &Key, field: &str, place: &Place, is_program: bool, removal: &str) -> Result<()> {
        let (found, way_out) =
            (format!("{place}: `{field}` seems to contain {}", key.kind.description()), key.way_out());
        if let Some(rule) = key.forbidden(is_program) {
            bail!("{found}, {rule}: {removal}{way_out}");
        }
        if self.is_requested(key) {
            return Ok(());
        }
        let offer = if key.kind == Kind::Hotkey {
            "If the subnet's code needs it, pass `--mount-hotkey`".into()
        } else {
            format!("If it is the hotkey and the subnet's code needs it, pass `--mount-hotkey={}`", shell([&*key.name]))
        };
        bail!("{found}.\n{offer}. Any release of that code can then steal the hotkey.\nOtherwise, {removal}{way_out}")
    }
}

impl Key {
    /// Returns why the service must not receive this key, even with `--mount-hotkey`.
    fn forbidden(&self, is_program: bool) -> Option<&'static str> {
        if self.kind.is_cold() {
            Some("which must never enter the cluster")
        } else if is_program {
            None
        } else {
            Some("which only the main service and those selected with --service may receive")
        }
    }

    fn way_out(&self) -> String {
        if self.kind == Kind::Coldkey {
            return String::new();
        }
        format!(". If it is not a wallet key, pass `--not-a-key={}`", shell([&*self.name]))
    }
}

/// Marks text from the imported file as secret, so that it is stored in the container's Secret.
fn conceal(text: &mut Text) {
    *text = Text::new(&text.reveal(), Origin::Secret);
}
