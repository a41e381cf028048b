//! The group of validators survives failures, deletions and lost volumes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::world::{NAMESPACE, PATIENCE, VAL_1, VAL_2, VAL_3, World};

/// Name and hotkey of every validator, highest rank first.
const BY_RANK: [(&str, &str); 3] = [("val-1", VAL_1), ("val-2", VAL_2), ("val-3", VAL_3)];

fn group_of(world: &World, name: &str) -> Result<Value> {
    let group = world.sidecar(&format!("validator-{name}"), "/v1/status")?["group"].clone();
    ensure!(group.is_object(), "{name} is not part of a group yet");
    Ok(group)
}

#[test]
#[ignore = "needs a cluster"]
fn highest_ranked_live_validator_replaces_a_deleted_leader() -> Result<()> {
    let world = World::at_rest()?;
    wait_until(PATIENCE, "three voters", || {
        for (name, _) in BY_RANK {
            let voters = group_of(&world, name)?["voters"].as_array().map_or(0, Vec::len);
            ensure!(voters == 3, "{name} knows {voters} voters");
        }
        Ok(())
    })?;
    let leader_hotkey = world.group()?["leader"].as_str().context("the Network knows no leader")?.to_owned();
    let (leader, _) = *BY_RANK
        .iter()
        .find(|(_, hotkey)| *hotkey == leader_hotkey)
        .context("the leader is not a validator of the quickstart")?;
    let successor = BY_RANK.iter().find(|(name, _)| *name != leader).context("there are three")?;
    let before = group_of(&world, leader)?;

    let pod_id = || Ok::<_, anyhow::Error>(world.get("pod", &format!("validator-{leader}"))?["metadata"]["uid"].take());
    let old_pod = pod_id()?;

    // The leader is gone until its pod has restarted, and another validator must lead in the meantime.
    world.run(&["--namespace", NAMESPACE, "delete", "pod", &format!("validator-{leader}"), "--wait=false"])?;
    let deleted = Instant::now();
    wait_until(PATIENCE, "another leader", || {
        let group = group_of(&world, successor.0)?;
        ensure!(group["term"].as_u64() > before["term"].as_u64(), "the term is still {}", group["term"]);
        ensure!(
            group["leader"] == successor.1,
            "the leader is {}, the highest-ranked live validator is {}",
            group["leader"],
            successor.1
        );
        Ok(())
    })?;
    println!("the leader's pod was deleted: another validator led after {:?}", deleted.elapsed());

    let after = wait_until(PATIENCE, "the old leader to catch up", || {
        // The old sidecar hands over first, and answers as a follower until it exits.
        ensure!(pod_id()? != old_pod, "the old pod is still terminating");
        let group = group_of(&world, leader)?;
        let leading = group_of(&world, successor.0)?;
        ensure!(group["term"] == leading["term"], "term {} against {}", group["term"], leading["term"]);
        let (applied, last) = (group["applied_index"].as_u64(), leading["applied_index"].as_u64());
        ensure!(applied >= last, "applied {applied:?} of {last:?}");
        Ok(group)
    })?;
    println!("its pod took part again after {:?}", deleted.elapsed());
    ensure!(after["node_id"] == before["node_id"], "the restarted member has a new identity");
    let restored = after["restored_index"].as_u64().unwrap_or_default();
    ensure!(
        restored > 0 && restored >= before["restored_index"].as_u64().unwrap_or_default(),
        "the restarted member did not read its disk: {after}"
    );
    wait_until(PATIENCE, "the Network to name the new leader", || {
        let group = world.group()?;
        ensure!(group["leaderName"] == format!("{NAMESPACE}/{}", successor.0), "{}", group["leaderName"]);
        Ok(())
    })?;
    wait_until(PATIENCE, "the columns to show the roles", || {
        let role = world.get("validator", successor.0)?["status"]["group"]["role"].clone();
        ensure!(role == "leader", "role of {} is {role}", successor.0);
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn all_members_have_the_same_state() -> Result<()> {
    let world = World::at_rest()?;
    wait_until(PATIENCE, "equal states", || {
        let mut states = Vec::new();
        for (name, _) in BY_RANK {
            let group = group_of(&world, name)?;
            states.push((group["applied_index"].clone(), group["state_hash"].clone()));
        }
        ensure!(states.windows(2).all(|pair| pair[0] == pair[1]), "{states:?}");
        Ok(())
    })
}

/// Deletes validators of the quickstart with one command, and returns their manifests.
fn delete(world: &World, names: &[&str], cascade: &str) -> Result<Vec<Value>> {
    let mut manifests = Vec::new();
    for name in names {
        let live = world.get("validator", name)?;
        let metadata = json!({ "name": name, "namespace": NAMESPACE });
        let (version, kind) = (&live["apiVersion"], &live["kind"]);
        manifests.push(json!({ "apiVersion": version, "kind": kind, "metadata": metadata, "spec": live["spec"] }));
    }
    world.run(
        &[&["--namespace", NAMESPACE, "delete", "validator", "--wait=false", &format!("--cascade={cascade}")], names]
            .concat(),
    )?;
    Ok(manifests)
}

/// Waits until a validator of the quickstart leads a group of this size.
fn until_leader(world: &World, name: &str, members: usize, patience: Duration) -> Result<()> {
    wait_until(patience, &format!("{name} to lead {members} members"), || {
        let group = group_of(world, name)?;
        let count = |list: &str| group[list].as_array().map_or(0, Vec::len);
        ensure!(group["role"] == "leader", "its role is {}", group["role"]);
        ensure!(count("voters") + count("learners") == members, "{group}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn remaining_validator_leads_after_the_others_were_deleted() -> Result<()> {
    let world = World::at_rest()?;
    until_leader(&world, "val-1", 3, PATIENCE)?;
    let started = Instant::now();
    // This is how Argo CD prunes. Kubernetes would delete the pods before the members have left.
    let mut deleted = delete(&world, &["val-1", "val-2"], "foreground")?;
    until_leader(&world, "val-3", 1, PATIENCE)?;
    println!("two of three deleted: the third led alone after {:?}", started.elapsed());
    let second = deleted.remove(1);
    wait_until(PATIENCE, "the deleted Validators to be gone", || {
        ensure!(world.get("validator", "val-2").is_err() && world.get("validator", "val-1").is_err(), "still there");
        Ok(())
    })?;

    // Of two members only one votes. The learner must be able to take over from it.
    world.kubectl.apply(second.to_string().as_bytes())?;
    until_leader(&world, "val-3", 2, PATIENCE)?;
    let started = Instant::now();
    deleted.extend(delete(&world, &["val-3"], "background")?);
    until_leader(&world, "val-2", 1, PATIENCE)?;
    println!("leader of two deleted: the other led alone after {:?}", started.elapsed());
    wait_until(PATIENCE, "the deleted Validator to be gone", || {
        ensure!(world.get("validator", "val-3").is_err(), "still there");
        Ok(())
    })?;

    for manifest in deleted {
        world.kubectl.apply(manifest.to_string().as_bytes())?;
    }
    // The validator with the most stake gets leadership back.
    until_leader(&world, "val-1", 3, 2 * PATIENCE)
}
