//! Guarded updates of a container's image.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Follow a tag or a range of versions in the registry of a container's image. The operator downloads a new image, replaces the pod,
/// and goes back if the new image does not work. It never changes the spec. With `source`, it
/// follows the commits of the repository in the same way.
///
/// Example: `{versions: "^1.4", delaySeconds: 3600}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.tag) || !has(self.versions)")
    .message("updates has tag and versions: remove one of them"))]
#[serde(rename_all = "camelCase")]
pub struct UpdatesSpec {
    /// Name of the container in `template`. All containers with the same image move together.
    /// Default: the first container of `sidecar.containers`, or of the template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub container: Option<String>,
    /// Tag to follow. Default: the tag of the container's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub tag: Option<String>,
    /// Follow the highest tag in this range of versions. Tags have the form `1.4.2` or `v1.4.2`, and others are ignored.
    ///
    /// Example: `">=1.4, <3"`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub versions: Option<String>,
    /// Other images of the template to follow, at most 8. Images that are not listed stay as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub additional_images: Vec<AdditionalImage>,
    /// Only with `source`: files or directories of the repository, at most 16. A commit is installed only if one of them differs from
    /// the running commit, or the subnet has raised its version key. Default: each commit is installed.
    ///
    /// Example: `[my_subnet/__init__.py]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub paths: Vec<String>,
    /// Seconds between two checks of the registry, 10 to 86400. A raised version key of the subnet starts a check earlier.
    /// Default: 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86400))]
    pub interval_seconds: Option<u32>,
    /// Seconds for which an image must have been the newest one before the pod gets it, at most 30 days. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub delay_seconds: Option<u32>,
    /// Time of the week in which updates start. A rollback does not wait for it. Default: any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<UpdateWindow>,
    /// Start no update until the first pod has set weights or served, has failed, or has been silent for five epochs, or until the
    /// subnet raises its version key. So the first update has a working pod to go back to. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_first_pod: bool,
    /// Update only to the image with `approvedDigest`. The condition `ImageCurrent` names the digest that waits. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_approval: bool,
    /// Digest of the image that you approve: `sha256:` and 64 hexadecimal digits, or the hash of a commit. A release of several
    /// images has one digest for all of them, in `status.updates.availableDigest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^((sha256:)?[0-9a-f]{64}|[0-9a-f]{40})$"))]
    pub approved_digest: Option<String>,
    /// Connect to the registry without TLS, also with the credentials of the pull secret. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain_http: bool,
}

/// Another image that `updates` follows.
///
/// Example: `{container: worker}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.tag) || !has(self.versions)")
    .message("an additional image has tag and versions: remove one of them"))]
#[serde(rename_all = "camelCase")]
pub struct AdditionalImage {
    /// Name of a container in `template` that has the image.
    #[schemars(length(min = 1, max = 63))]
    pub container: String,
    /// Tag to follow. Default: the tag of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub tag: Option<String>,
    /// Follow the highest tag in this range of versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub versions: Option<String>,
}

/// A time of the day in UTC, on some days of the week.
///
/// Example: `{days: [Mon, Tue, Wed, Thu], start: "08:00", end: "14:00"}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdateWindow {
    /// Days on which the window opens. Default: all days.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7))]
    pub days: Vec<Day>,
    /// Time at which the window opens, as `HH:MM` in UTC.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"))]
    pub start: String,
    /// Time at which the window closes, as `HH:MM` in UTC. If this is not after `start`, it closes on the next day.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"))]
    pub end: String,
}

/// A day of the week.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Day {
    Mon,
    Tue,
    Wed,
    Thu,
    Fri,
    Sat,
    Sun,
}

/// Images of the container in `spec.updates`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdatesStatus {
    /// Image that the pod runs or gets, with its digest. With `source`, this and the other fields have `URL:REF@COMMIT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Newest image in the registry, if it is another one. The condition `ImageCurrent` shows what it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available: Option<String>,
    /// The other new images of the same release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_available: Vec<String>,
    /// The value of `approvedDigest` that approves all images of the release that waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_digest: Option<String>,
    /// Time since which that release has waited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_since: Option<Time>,
    /// The last 20 images that were rolled back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,
}
