//! Resolves the git commit of `spec.source`. A commit is an update like an image digest, except that a pod cannot run
//! without one.
//!
//! The first commit of a repository and ref is therefore part of the edit, and does not wait for a delay or an
//! approval. The spec cannot be applied until that commit is known.

use crds::v1alpha1::conditions::reason;

use super::facts::Facts;
use super::history::{History, Update};
use crate::model::feed::{Followed, HEAD, Release};

/// Returns the git commit that the spec should run, or `None` without `spec.source`. An error contains the reason and
/// message for the `UpToDate` condition.
pub(super) fn resolve(facts: &Facts<'_>, history: &History) -> Result<Option<Update>, (&'static str, String)> {
    let spec = &facts.workload.spec;
    let Some(source) = &spec.source else { return Ok(None) };
    let Some(followed) = Followed::source(spec) else { return Ok(None) };
    // Turning updates off stops the retries of a commit that has not worked.
    if spec.updates.is_none()
        && let Some(working) = history.working_updates().into_iter().find(|update| update.template == followed.template)
    {
        return Ok(Some(working));
    }
    if let Some(known) = history.commit_of(source) {
        return Ok(Some(known));
    }
    // `initialCommit` only applies until a pod has worked. After a later change of the ref, it would be a step back.
    if history.working.is_none()
        && let Some(digest) = source.initial_commit.clone()
        && let Ok(feed) = &followed.feed
    {
        let tag = source.git_ref.clone().unwrap_or(HEAD.into());
        return Ok(Some(Update {
            image: feed.image(&Release { tag, digest, skipped: None }),
            template: followed.template,
        }));
    }
    match (followed.feed, facts.registry.answers.get(&followed.container)) {
        (Ok(feed), Some(Ok(release))) => Ok(Some(Update { template: followed.template, image: feed.image(release) })),
        (_, Some(Err(problem))) => Err((reason::SOURCE_UNRESOLVED, problem.message.clone())),
        _ => Err((reason::DOWNLOADING, "the operator is looking up the commit on the git server".into())),
    }
}
