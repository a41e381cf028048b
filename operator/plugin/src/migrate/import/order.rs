//! Converts `depends_on` into the start order of the pod's containers.

use anyhow::{Result, ensure};

use super::Args;
use super::service::{Condition, RestartBehaviour, Service};
use crate::output::flag;

/// Returns the services that start before the main service, in dependency order, each with the condition that others
/// wait for.
///
/// The main service is not an init container, so any service that depends on it starts at the same time.
pub(super) fn init_containers(services: &mut [Service], args: &Args) -> Result<Vec<(usize, Condition)>> {
    let names: Vec<_> = services.iter().map(|service| service.name.clone()).collect();
    let index = |name: &String| names.iter().position(|other| other == name);
    let (mut sorted, mut with_program) = (Vec::new(), vec![0]);
    while let Some(waiting) = (0..services.len()).find(|service| !sorted.contains(service)) {
        let needs = |service: usize| services[service].dependencies.keys().filter_map(index);
        let next = (0..services.len())
            .find(|next| !sorted.contains(next) && needs(*next).all(|other| sorted.contains(&other)));
        ensure!(next.is_some(), "{}: `depends_on` has a cycle: remove one of its entries", services[waiting].place);
        with_program.extend(next.filter(|next| needs(*next).any(|other| with_program.contains(&other))));
        sorted.extend(next);
    }

    let mut awaited = vec![None; services.len()];
    for service in &mut *services {
        for (name, (condition, place)) in &service.dependencies {
            let what = format!("depends_on.{name}");
            match index(name) {
                None => service.report.needless(place, &what, "that service is not imported"),
                Some(other) if with_program.contains(&other) => {
                    service.report.needless(place, &what, "both start at the same time");
                }
                Some(other) => awaited[other] = awaited[other].max(Some(*condition)),
            }
        }
    }
    for index in 1..services.len() {
        let (name, is_late) = (&names[index], with_program.contains(&index));
        let is_job = may_be_job(&services[index], services) && awaited[index] <= Some(Condition::Started);
        let service = &mut services[index];
        if args.once.contains(name) {
            ensure!(
                !is_late,
                "{}: `{name}` depends on the main service, so it cannot run before it: pass `{}`",
                service.place,
                flag("--skip", name)
            );
            awaited[index] = Some(Condition::Completed);
        } else if is_job && !args.keep_running.contains(name) {
            let message = if service.restart_behaviour == RestartBehaviour::Ends && awaited[index].is_none() && !is_late
            {
                awaited[index] = Some(Condition::Completed);
                format!(
                    "the main service starts when `{name}` has succeeded: if it never exits, \
                     pass `{}`",
                    flag("--keep-running", name)
                )
            } else {
                let flag = if is_late { "--skip" } else { "--once" };
                format!("the pod restarts `{name}` whenever it exits: if it is meant to exit, pass `{flag} {name}`")
            };
            service.report.warn(&service.place, message);
        }
    }
    Ok(sorted.into_iter().filter_map(|service| Some((service, awaited[service]?))).collect())
}

/// Returns whether a service looks like a one-off job. `restart: "no"` is not enough: a server can have it too, and the
/// main service would wait for ever for that server to exit.
fn may_be_job(service: &Service, all: &[Service]) -> bool {
    let others = all.iter().filter(|other| other.name != service.name);
    let is_own = |word: &str| service.host_names.iter().any(|name| name == word);
    let is_called = others.flat_map(Service::values).any(|value| value.split(['/', ':', '@', '=']).any(is_own));
    let has_task = service.words().next().is_some() || service.image == all[0].image;
    matches!(service.restart_behaviour, RestartBehaviour::Ends | RestartBehaviour::MayEnd)
        && has_task
        && service.ports.is_empty()
        && service.health.test.is_empty()
        && !is_called
}
