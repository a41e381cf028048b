//! Builds `spec.updates` from the containers that Watchtower updates, and those named by `--follow`.

use anyhow::Result;
use serde_json::{Value, json};

use super::service::Service;
use super::source::Level;
use super::text::Text;
use crate::output;

/// The maximum number of auto-updated images: the first image plus the limit of `updates.additionalImages`.
const MAX_IMAGES: usize = 9;
/// Other Watchtower flags that take a value, apart from the notification flags and those that `import` reads.
const WITH_VALUE: &str = "--schedule -s --stop-timeout -t --host -H --api-version -a --log-level --log-format -l \
    --http-api-token --warn-on-head-failure -n";

#[derive(Default)]
pub(super) struct Watchtower {
    interval: String,
    scope: String,
    /// The names of the containers to update. Empty means all containers.
    only: Vec<String>,
    except: String,
    needs_label: bool,
    only_reports: bool,
}

fn is_true(text: &str) -> bool {
    matches!(&*text.to_lowercase(), "true" | "t" | "1")
}

impl Watchtower {
    pub(super) fn of(service: &Service) -> Self {
        let variable =
            |name: &str| service.environment.get(&format!("WATCHTOWER_{name}")).map_or_default(|one| one.text.reveal());
        let mut found = Self {
            interval: variable("POLL_INTERVAL"),
            scope: variable("SCOPE"),
            only: Vec::new(),
            except: variable("DISABLE_CONTAINERS"),
            needs_label: is_true(&variable("LABEL_ENABLE")),
            only_reports: is_true(&variable("MONITOR_ONLY")),
        };
        let mut words = service.args.iter().map(Text::reveal).peekable();
        while let Some(word) = words.next() {
            let (flag, attached) = word.split_once('=').map_or((&*word, None), |(flag, value)| (flag, Some(value)));
            let mut value = || {
                attached.map(Into::into).or_else(|| words.next_if(|next| !next.starts_with('-'))).unwrap_or_default()
            };
            match flag {
                "--interval" | "-i" => found.interval = value(),
                "--scope" => found.scope = value(),
                "--disable-containers" | "-x" => found.except = format!("{},{}", found.except, value()),
                "--label-enable" | "-e" => found.needs_label = attached.is_none_or(is_true),
                "--monitor-only" | "-m" => found.only_reports = attached.is_none_or(is_true),
                _ if flag.starts_with("--notification") || WITH_VALUE.split(' ').any(|known| known == flag) => {
                    value();
                }
                _ if !flag.starts_with('-') => found.only.push(word),
                _ => {}
            }
        }
        found
    }

    pub(super) fn updates(&self, service: &Service) -> bool {
        let label = |name: &str| service.watchtower.get(name).map(String::as_str);
        // Without `container_name`, Compose names a container `PROJECT-SERVICE-1`.
        let is_own =
            |name: &str| service.host_names.iter().any(|own| name == own || name.ends_with(&format!("-{own}-1")));
        (self.only.is_empty() || self.only.iter().any(|name| is_own(name)))
            && !self.except.split([',', ' ']).any(is_own)
            && (self.scope.is_empty() || self.scope == label("scope").unwrap_or("none"))
            && label("enable").map_or(!self.needs_label, is_true)
            && !(self.only_reports || label("monitor-only").is_some_and(is_true))
            && !is_pinned(service)
    }
}

fn is_pinned(service: &Service) -> bool {
    service.image.as_ref().is_none_or(|image| image.contains('@'))
}

pub(super) struct Followed {
    /// For each auto-updated image, the index of the first service that uses it.
    services: Vec<usize>,
    interval: Option<u32>,
}

impl Followed {
    /// Finds the services to auto-update. `named` lists the services passed to `--follow`.
    pub(super) fn find(watchtowers: &[Watchtower], named: &[String], services: &mut [Service]) -> Result<Self> {
        // Without a Watchtower in this file, honour labels that may be meant for one in another file.
        let elsewhere = [Watchtower { needs_label: true, ..Watchtower::default() }];
        let watchtowers = if watchtowers.is_empty() { &elsewhere } else { watchtowers };
        let (mut followed, mut images) = (Self { services: Vec::new(), interval: None }, Vec::new());
        for (index, service) in services.iter_mut().enumerate() {
            let (watchtower, is_named) =
                (watchtowers.iter().find(|one| one.updates(service)), named.contains(&service.name));
            if is_named && is_pinned(service) {
                return Err(service.place.error(
                    "the image is pinned to a digest, so --follow cannot find updates: specify a tag with --image",
                ));
            }
            if (watchtower.is_none() && !is_named) || images.contains(&service.image) {
                continue;
            }
            if images.len() == MAX_IMAGES {
                service.report.warn(
                    &service.place,
                    format!("this service is not auto-updated: a pod follows at most {MAX_IMAGES} images"),
                );
                continue;
            }
            images.push(service.image.clone());
            followed.services.push(index);
            followed.interval = followed.interval.or(watchtower.and_then(|one| one.interval.parse().ok()));
        }
        for service in services.iter_mut().filter(|service| images.contains(&service.image)) {
            // Remove the pull policy. Pulling on every restart would install a new image without the operator checking
            // that it works and rolling it back if not.
            service.container["imagePullPolicy"].take();
        }
        Ok(followed)
    }

    /// Adds a note if the main service is not auto-updated, because the subnet owner's updater may be a script or
    /// container that `import` cannot see.
    pub(super) fn mention_program(&self, program: &mut Service) {
        if !self.services.contains(&0) && !is_pinned(program) {
            let message = format!(
                "the main service is not auto-updated: to follow its tag, pass `{}`",
                output::flag("--follow", &program.name)
            );
            program.report.add(Level::Notice, &program.place, message);
        }
    }

    /// Builds `spec.updates`. `names` lists the container names, in the order of the services.
    pub(super) fn spec(&self, names: &[String]) -> Option<Value> {
        let (first, others) = self.services.split_first()?;
        let others: Vec<_> = others.iter().map(|index| json!({ "container": names[*index] })).collect();
        Some(json!({
            "container": (*first > 0).then_some(&names[*first]),
            "additionalImages": others,
            "intervalSeconds": self.interval.map(|seconds| seconds.clamp(10, 86400)),
        }))
    }
}
