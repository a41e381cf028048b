//! Simulates an upgrade from the releases in which a hotkey had one Lease for all subnets.

use super::*;
use crate::fixtures::shared_reservation;
use crate::resources::lease::{self, LeaseAccess};

/// Rewrites the objects of a running fleet into the form that an earlier release created. The workload on the second
/// subnet is not allowed to sign.
fn make_earlier(world: &World) {
    let server = &world.server;
    for (name, number, kind) in FLEET {
        let object = format!("{}-{name}", kind.to_lowercase());
        let shared = lease::name(GENESIS, None, &hotkey(number));
        change(server, &format!("{CORE}/pods/{object}"), |value| {
            let mut pod: Pod = serde_json::from_value(value.take()).unwrap();
            lease::assign(&mut pod, LeaseAccess { name: &shared, may_hold: false });
            *value = json!(pod);
        });
        let signs = name != ON_SECOND_SUBNET;
        change(server, &format!("{ROLES}/{object}"), |role| {
            role["rules"][0]["resourceNames"] = json!([shared]);
            role["rules"][0]["verbs"] = if signs { json!(["get", "update"]) } else { json!(["get"]) };
        });
        if signs {
            server.put(&format!("{LEASES}/{shared}"), json!({ "metadata": { "name": shared } }));
            let (name, reservation) = shared_reservation(&server.get(&path_of(name, kind)).unwrap(), number);
            server.put(&format!("/apis/mycelium.network/v1alpha1/hotkeyreservations/{name}"), reservation);
        }
    }
    world.cluster.lock().restart_as_earlier_release(server, *world.sidecar_image.lock());
}

async fn upgrade(world: Arc<World>) -> Result<(), String> {
    world.apply_manifests();
    let earlier = tokio::spawn(Arc::clone(&world).keep_operator("a"));
    sleep(Duration::from_mins(5)).await;
    earlier.abort();
    world.kill_operators();
    make_earlier(&world);

    let signers = || world.cluster.lock().lease_holders();
    let before = signers();
    assert_eq!(before.len(), FLEET.len() - 1);
    *world.sidecar_image.lock() = "example/sidecar:2";
    *world.faults.lock() =
        Faults { refused: 0.02, lost: 0.02, killed: world.events.pick(&[0.0, 0.05]), refused_once: None };
    tokio::spawn(Arc::clone(&world).keep_operator("b"));
    // The deadline is shorter than the resync interval, so the waiting workload has to be reconciled by a trigger.
    let start = Instant::now();
    // A killed operator needs up to 10 seconds to restart, and 60 more to acquire its Lease.
    let starts = || world.trace.lock().iter().filter(|line| line.contains("operator b starts")).count() as u64;
    let until = || start + Duration::from_mins(8) + Duration::from_secs(70 * starts().saturating_sub(1));
    while signers().len() < FLEET.len() {
        sleep(Duration::from_millis(500)).await;
        world.check()?;
        if !signers().is_superset(&before) {
            return Err("a pod that signed was replaced, or has lost its Lease".into());
        }
        if Instant::now() > until() {
            return Err("the second subnet does not sign".into());
        }
    }
    Ok(())
}

#[test]
fn an_upgrade_lets_all_subnets_sign_and_stops_no_signer() {
    let first = number("SEED").or_else(|| number("TEST_SEED")).unwrap_or(0);
    for seed in (0..4).map(|index| first.wrapping_add(index)) {
        let (world, played) = on_paused_clock(seed, upgrade);
        played.unwrap_or_else(|problem| panic!("{}\nSEED={seed}: {problem}", world.trace.lock().join("\n")));
    }
}
