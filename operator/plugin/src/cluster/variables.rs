//! Reads and changes the environment variables in a container's template. Pure.
//!
//! A rollback returns to the last working pod, so the old value comes back only if that pod still refers to it. No
//! Secret or ConfigMap is therefore modified. New values go into a new Secret, which replaces the plugin's previous one
//! at the end of `envFrom`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, EnvFromSource, EnvVar, SecretEnvSource};

/// The variables that the operator reads or overrides in the template, so that they have no effect in a Secret.
const READ_BY_OPERATOR: [&str; 4] = ["HOME", "PYTHONPATH", "MYCELIUM_SOCKET", "MYCELIUM_EXTERNAL_IP"];

pub(crate) type Values = BTreeMap<String, Vec<u8>>;

/// An entry of `envFrom`, with the content of its Secret or ConfigMap.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Source {
    pub(crate) entry: EnvFromSource,
    pub(crate) values: Values,
    /// Whether `env` has created it.
    pub(crate) is_own: bool,
}

/// A change of one variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    /// Keeps the value in the template if it is there already.
    Set(String),
    /// Stores the value in a Secret, if that has the same effect.
    SetSecret(String),
    Remove,
}

/// A container's variables. Later sources override earlier ones, and `env` overrides them all.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Variables {
    pub(crate) env: Vec<EnvVar>,
    pub(crate) sources: Vec<Source>,
}

impl Source {
    /// Returns `secret/NAME` or `configmap/NAME`.
    pub(crate) fn object(entry: &EnvFromSource) -> String {
        match &entry.secret_ref {
            Some(secret) => format!("secret/{}", secret.name),
            None => format!("configmap/{}", entry.config_map_ref.as_ref().map_or("", |found| &found.name)),
        }
    }

    /// Returns the key under which this source provides a variable.
    fn key<'a>(&self, name: &'a str) -> Option<&'a str> {
        let key = name.strip_prefix(self.entry.prefix.as_deref().unwrap_or_default())?;
        self.values.contains_key(key).then_some(key)
    }

    /// Returns the values for a change, after which the source needs a new Secret.
    fn detach(&mut self) -> &mut Values {
        self.entry = EnvFromSource { prefix: self.entry.prefix.take(), ..EnvFromSource::default() };
        self.is_own = true;
        &mut self.values
    }

    /// Returns whether the source has changed, and does not name its new Secret yet.
    pub(crate) fn needs_secret(&self) -> bool {
        self.entry.secret_ref.is_none() && self.entry.config_map_ref.is_none()
    }

    pub(crate) fn use_secret(&mut self, name: String) {
        self.entry.secret_ref = Some(SecretEnvSource { name, optional: None });
    }
}

impl Variables {
    /// Returns where each variable's value is stored.
    pub(crate) fn origins(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for source in &self.sources {
            let prefix = source.entry.prefix.as_deref().unwrap_or_default();
            all.extend(source.values.keys().map(|key| (format!("{prefix}{key}"), Source::object(&source.entry))));
        }
        for variable in &self.env {
            let from = variable.value_from.clone().unwrap_or_default();
            let origin = match (from.secret_key_ref, from.config_map_key_ref) {
                (Some(secret), _) => format!("secret/{}", secret.name),
                (None, Some(config_map)) => format!("configmap/{}", config_map.name),
                (None, None) => "template".into(),
            };
            all.insert(variable.name.clone(), origin);
        }
        all
    }

    pub(crate) fn apply(&mut self, name: &str, edit: &Edit) {
        let is_in_template = self.env.iter().any(|own| own.name == name && own.value_from.is_none());
        match edit {
            Edit::Set(value) if is_in_template => self.set_in_template(name, value),
            Edit::Set(value) | Edit::SetSecret(value) if READ_BY_OPERATOR.contains(&name) => {
                self.set_in_template(name, value);
            }
            Edit::Set(value) | Edit::SetSecret(value) => self.set_in_secret(name, value),
            Edit::Remove => self.remove(name),
        }
    }

    fn set_in_template(&mut self, name: &str, value: &str) {
        // The kubelet expands `$(NAME)` in these values.
        let new = EnvVar { name: name.into(), value: Some(value.replace('$', "$$")), value_from: None };
        match self.env.iter_mut().rfind(|own| own.name == name) {
            Some(own) => *own = new,
            None => self.env.push(new),
        }
    }

    fn set_in_secret(&mut self, name: &str, value: &str) {
        self.env.retain(|own| own.name != name);
        let current = self.sources.iter().rev().find_map(|source| source.values.get(source.key(name)?));
        if current.is_some_and(|current| current == value.as_bytes()) {
            return;
        }
        if !self.sources.last().is_some_and(|last| last.is_own && last.entry.prefix.is_none()) {
            self.sources.push(Source { entry: EnvFromSource::default(), values: Values::new(), is_own: true });
        }
        let own = self.sources.last_mut().expect("there is a source now");
        own.detach().insert(name.into(), value.into());
    }

    fn remove(&mut self, name: &str) {
        self.env.retain(|own| own.name != name);
        for source in &mut self.sources {
            if let Some(key) = source.key(name) {
                source.detach().remove(key);
            }
        }
        self.sources.retain(|source| !(source.needs_secret() && source.values.is_empty()));
    }

    /// Returns a container that has only the fields `env` and `envFrom`.
    pub(crate) fn fields(&self) -> Container {
        let sources: Vec<EnvFromSource> = self.sources.iter().map(|source| source.entry.clone()).collect();
        Container {
            env: Some(self.env.clone()).filter(|env| !env.is_empty()),
            env_from: Some(sources).filter(|sources| !sources.is_empty()),
            ..Container::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn adopted() -> Variables {
        let env = json!([
            { "name": "LEVEL", "value": "info" },
            { "name": "TOKEN", "valueFrom": { "secretKeyRef": { "name": "tokens", "key": "a" } } },
        ]);
        let entry = serde_json::from_value(json!({ "secretRef": { "name": "dotenv" } })).unwrap();
        let values = [("API_KEY", "old"), ("REGION", "eu")].map(|(name, value)| (name.into(), value.into())).into();
        Variables { env: serde_json::from_value(env).unwrap(), sources: vec![Source { entry, values, is_own: false }] }
    }

    /// Applies an edit as the command does, and returns how many Secrets it needs.
    fn edit(variables: &mut Variables, name: &str, edit: &Edit) -> usize {
        variables.apply(name, edit);
        let changed = variables.sources.iter_mut().filter(|source| source.needs_secret());
        changed.map(|source| source.use_secret("new".into())).count()
    }

    #[test]
    fn values_go_into_one_new_secret() {
        let mut variables = adopted();
        for round in 0..10_000 {
            for name in ["API_KEY", "TOKEN", "NEW"] {
                assert_eq!(edit(&mut variables, name, &Edit::Set(format!("hidden-{round}"))), 1);
            }
        }
        assert_eq!((variables.sources.len(), &variables.sources[0]), (2, &adopted().sources[0]));
        assert_eq!(variables.origins()["TOKEN"], "secret/new");
        assert!(!json!(variables.fields()).to_string().contains("hidden"));
    }

    #[test]
    fn value_in_the_template_stays_there_unless_it_is_secret() {
        let mut variables = adopted();
        for name in ["LEVEL", "PYTHONPATH"] {
            assert_eq!(edit(&mut variables, name, &Edit::Set("$(HOME)".into())), 0);
            assert_eq!(variables.origins()[name], "template");
        }
        assert_eq!(variables.env[0].value.as_deref(), Some("$$(HOME)"));
        assert_eq!(edit(&mut variables, "LEVEL", &Edit::SetSecret("debug".into())), 1);
        assert_eq!(variables.origins()["LEVEL"], "secret/new");
    }

    #[test]
    fn removal_does_not_uncover_an_older_value() {
        let mut variables = adopted();
        edit(&mut variables, "API_KEY", &Edit::Set("new".into()));
        assert_eq!(edit(&mut variables, "API_KEY", &Edit::Remove), 1);
        assert_eq!(Vec::from_iter(variables.origins().into_keys()), ["LEVEL", "REGION", "TOKEN"]);
    }

    #[test]
    fn same_value_changes_nothing() {
        let mut variables = adopted();
        variables.apply("API_KEY", &Edit::Set("old".into()));
        variables.apply("LEVEL", &Edit::Set("info".into()));
        assert_eq!(variables, adopted());
    }
}
