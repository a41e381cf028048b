//! Describes the images and git repositories that a workload follows for updates, and the results of checking them. A
//! git commit is treated like an image digest. This module has no I/O.

use crds::v1alpha1::AdditionalImage;
use crds::v1alpha1::conditions::reason;
use oci_client::Reference;

pub(crate) use self::versions::{Ranking, Tag, Versions};
use crate::model::workload::WorkloadSpec;
use crate::model::{images, labels};

mod versions;

/// The ref name used for the default branch, and for a commit that the user has specified by its hash.
pub(crate) const HEAD: &str = "HEAD";
/// Prefix of the template name for `spec.source`. It cannot occur in an image name.
const SOURCE_PREFIX: &str = "git+";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Protocol {
    Https,
    Http,
    /// A git server. `Feed::registry` then contains the scheme and host of the repository URL.
    Git,
}

/// How to select the newest image of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Selector {
    Tag(String),
    Versions(Versions),
    /// Selects the image for one CPU architecture from a multi-platform image index.
    Platform {
        index: String,
        architecture: String,
    },
}

/// An image or git repository to check for new releases. Workloads with the same feed share their checks.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Feed {
    pub(crate) registry: String,
    pub(crate) repository: String,
    pub(crate) selector: Selector,
    pub(crate) protocol: Protocol,
}

/// An image or git repository that a workload follows, resolved against the pod template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Followed {
    pub(crate) container: String,
    /// The container's image in the template, or [`crds::v1alpha1::SourceSpec::template`].
    pub(crate) template: String,
    pub(crate) feed: Result<Feed, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) tag: String,
    pub(crate) digest: String,
    /// Why a tag that looks newer is not installed.
    pub(crate) skipped: Option<String>,
}

/// Why checking a repository for releases failed, as the reason and message of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FeedProblem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Followed {
    /// Returns the git repository and the images that a workload checks for releases. The git repository, or else the
    /// image of `updates.container`, comes first. An error names the invalid field and the fix.
    pub(crate) fn of(spec: &WorkloadSpec) -> Result<Vec<Self>, String> {
        let mut followed = Vec::from_iter(Self::source(spec));
        let Some(updates) = &spec.updates else { return Ok(followed) };
        if spec.source.is_none() && !updates.paths.is_empty() {
            return Err(
                "updates.paths only applies to code from git, but spec.source is not set: remove updates.paths".into(),
            );
        }
        let pod = spec.template.spec.read();
        let container =
            updates.container.clone().or_else(|| spec.programs(&pod).into_iter().next()).unwrap_or_default();
        let main = AdditionalImage { container, tag: updates.tag.clone(), versions: updates.versions.clone() };
        let additional = updates.additional_images.iter().enumerate();
        let additional = additional.map(|(index, image)| (format!("updates.additionalImages[{index}]"), image));

        let main = if spec.source.is_some() { None } else { Some(("updates".to_owned(), &main)) };
        for (field, image) in main.into_iter().chain(additional) {
            let container = image.container.clone();
            let mut all = pod.containers.iter().chain(pod.init_containers.iter().flatten());
            let template = all.find(|one| one.name == container).and_then(|one| one.image.clone()).ok_or_else(|| {
                format!("{field}.container: the template has no container `{container}` with an image: specify an existing container")
            })?;
            // Containers with the same image are updated together anyway.
            if !followed.iter().any(|earlier| images::is_same(&earlier.template, &template)) {
                followed.push(Self {
                    feed: Feed::of(&field, image, &template, updates.plain_http),
                    container,
                    template,
                });
            }
        }
        Ok(followed)
    }

    /// Returns the git repository of `spec.source`. Without `spec.updates`, it is only queried for the first commit.
    pub(crate) fn source(spec: &WorkloadSpec) -> Option<Self> {
        let source = spec.source.as_ref()?;
        let selector = match spec.updates.as_ref().and_then(|updates| updates.versions.as_ref()) {
            Some(range) => versions("updates", range),
            None => Ok(Selector::Tag(source.git_ref.clone().unwrap_or(HEAD.into()))),
        };
        let (scheme, rest) = source.repository.split_once("://").unwrap_or_default();
        let (host, path) = rest.split_once('/').unwrap_or_default();
        let (registry, repository) = (format!("{scheme}://{host}"), path.trim_end_matches('/').to_owned());
        let feed = selector.map(|selector| Feed { registry, repository, selector, protocol: Protocol::Git });
        Some(Self { container: labels::FETCH.into(), template: source.template(), feed })
    }
}

pub(crate) fn is_source(template: &str) -> bool {
    template.starts_with(SOURCE_PREFIX)
}

fn versions(field: &str, range: &str) -> Result<Selector, String> {
    range.parse().map(Selector::Versions).map_err(|error| {
        format!(
            "{field}.versions: `{range}` is not a valid version range: {error}: \
             use a form such as `^1.4` or `>=1.4, <3`"
        )
    })
}

impl Feed {
    fn of(field: &str, spec: &AdditionalImage, template: &str, plain_http: bool) -> Result<Self, String> {
        let image: Reference = template.parse().map_err(|_| {
            format!(
                "template: `{template}` is not a valid image name: use the form registry.example/subnet/validator:1.0"
            )
        })?;
        let selector = match (&spec.versions, spec.tag.as_deref().or(image.tag())) {
            (Some(range), _) => versions(field, range)?,
            (None, Some(tag)) => Selector::Tag(tag.to_owned()),
            (None, None) => {
                return Err(format!(
                    "{field}: the image `{template}` has no tag to follow: set {field}.tag or {field}.versions"
                ));
            }
        };
        Ok(Self {
            registry: image.registry().to_owned(),
            repository: image.repository().to_owned(),
            selector,
            protocol: if plain_http { Protocol::Http } else { Protocol::Https },
        })
    }

    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }

    pub(crate) fn image(&self, release: &Release) -> String {
        format!("{}:{}@{}", self.name(), release.tag, release.digest)
    }

    /// Returns the tag to install.
    pub(crate) fn newest_tag(&self, ranking: &Ranking<'_>) -> Result<String, FeedProblem> {
        if let Some(tag) = ranking.chosen() {
            return Ok(tag.name.clone());
        }
        let (name, range) = (self.name(), ranking.range());
        let message = match (ranking.skipped(), &ranking.highest) {
            (Some(skipped), _) => format!("`{name}`: {skipped}"),
            (None, Some(Tag { name: highest, .. })) => {
                format!(
                    "no tag of `{name}` is in the range `{range}`, and the highest is `{highest}`: correct updates.versions"
                )
            }
            (None, None) if self.protocol == Protocol::Git => {
                format!("no tag of `{name}` is a version such as 1.4.2: remove updates.versions to follow a branch")
            }
            (None, None) => format!("no tag of `{name}` is a version such as 1.4.2: follow a tag with updates.tag"),
        };
        Err(FeedProblem { reason: reason::IMAGE_NOT_FOUND, message })
    }
}
