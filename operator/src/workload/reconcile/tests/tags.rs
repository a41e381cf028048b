//! Tests when a tag that is not an exact semantic version replaces a pod.

use super::*;
use crate::model::feed::{Ranking, Release, Selector};
use crate::probes::registries::CheckFn;

impl World {
    /// Returns a cluster whose Validator runs `1.9.0`, while the registry also has `v1.10`.
    async fn with_short_tag(change_pod: impl FnOnce(&mut Value)) -> Self {
        let mut world = Self::new().with_secret();
        let check: CheckFn = Arc::new(|feed, _| {
            let Selector::Versions(versions) = &feed.selector else { panic!("{feed:?}") };
            let mut ranking = Ranking::new(versions);
            ranking.add("1.9.0");
            ranking.add("v1.10");
            let tag = feed.newest_tag(&ranking).unwrap();
            let release = Release { digest: digest(&tag), tag, skipped: ranking.skipped() };
            Box::pin(async { Ok(release) })
        });
        let ctx = Arc::get_mut(&mut world.ctx).unwrap();
        ctx.registries = Registries::new(ctx.client.clone(), check, Arc::default());

        let image = format!("example/validator:1.9.0@{}", digest("1.9.0"));
        let workload = written(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image));
        world.server.put(VALIDATOR, workload);
        world.settle().await;
        world.set_ready(POD);
        world.settle().await;
        let mut pod = world.server.get(POD).unwrap();
        change_pod(&mut pod["metadata"]["annotations"]);
        world.server.put(POD, pod);
        let mut workload = world.stored();
        workload["spec"]["updates"] = json!({ "versions": "^1" });
        world.server.put(VALIDATOR, workload);
        world
    }

    /// Reconciles often enough for the registry to answer, and returns the pod's image.
    async fn image_after_check(&self) -> String {
        for _ in 0..4 {
            self.settle().await;
            tokio::task::yield_now().await;
        }
        self.server.get(POD).unwrap()["spec"]["containers"][0]["image"].as_str().unwrap().to_owned()
    }
}

fn digest(tag: &str) -> String {
    format!("sha256:{}", if tag == "1.9.0" { "1" } else { "2" }.repeat(64))
}

#[tokio::test]
async fn a_short_tag_is_installed() {
    let world = World::with_short_tag(|_| {}).await;
    assert!(world.image_after_check().await.contains(":v1.10@"), "{}", world.stored()["status"]);
}

#[tokio::test]
async fn a_pod_of_an_earlier_release_gets_a_short_tag_only_on_request() {
    let of_earlier_release = |annotations: &mut Value| {
        annotations.as_object_mut().unwrap().remove(labels::LENIENT_TAGS).unwrap();
    };
    let world = World::with_short_tag(of_earlier_release).await;
    assert!(world.image_after_check().await.contains(":1.9.0@"));
    assert_eq!(world.condition("ImageCurrent"), ("False".into(), "TagSkipped".into()));
    assert!(world.stored()["status"]["problems"].to_string().contains("`v1.10`"));

    let mut pod = world.server.get(POD).unwrap();
    pod["metadata"]["annotations"][labels::UPDATE_NOW] = json!("1");
    world.server.put(POD, pod);
    assert!(world.image_after_check().await.contains(":v1.10@"), "{}", world.stored()["status"]);
}
