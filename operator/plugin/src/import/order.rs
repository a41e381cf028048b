//! Turns `depends_on` into the order of a pod's containers.

use anyhow::{Result, ensure};

use super::service::{Condition, Service};

/// The services that start before the program, each after its own dependencies, with what others wait for.
///
/// The program is no init container, so whatever depends on it starts together with it.
pub(super) fn init_containers(services: &mut [Service]) -> Result<Vec<(usize, Condition)>> {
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
    for service in services {
        for (name, (condition, place)) in &service.dependencies {
            let what = format!("depends_on.{name}");
            match index(name) {
                None => service.report.left_out(place, &what, "that service is not imported"),
                Some(other) if with_program.contains(&other) => {
                    service.report.left_out(place, &what, "both start at the same time");
                }
                Some(other) => awaited[other] = awaited[other].max(Some(*condition)),
            }
        }
    }
    Ok(sorted.into_iter().filter_map(|service| Some((service, awaited[service]?))).collect())
}
