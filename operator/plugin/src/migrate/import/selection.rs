//! Selects the main service, which runs the validator or miner, and the services that run beside it.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};

use super::args::{AcceptedLimitation, Role};
use super::service::{Mount, RestartBehaviour, Service, Source};
use super::settings::{self, HOTKEY, NETUID, WALLET, WalletMount};
use super::source::{Level, Place};
use super::text::Text;
use super::watchtower::{Followed, Watchtower};
use super::{Args, Context, flags, pm2};
use crate::output::flag;

/// The maximum number of services, because each becomes a container in the same pod.
const MAX_SERVICES: usize = 32;

pub(super) struct Selection {
    /// The services in the pod. The main service comes first.
    pub(super) services: Vec<Service>,
    /// The number of services that receive the wallet. They come first in `services`.
    pub(super) programs: usize,
    pub(super) role: Role,
    pub(super) is_role_known: bool,
    pub(super) followed: Followed,
    /// The services that are left out, and that could restart the old validator.
    pub(super) updaters: Vec<Service>,
}

pub(super) fn select(mut others: Vec<Service>, start: &Place, context: &mut Context) -> Result<Selection> {
    let args = context.args;
    if others.is_empty() || others.len() > MAX_SERVICES {
        let count = others.len();
        return Err(start.error(format!("the file has {count} services or apps: import one with 1 to {MAX_SERVICES}")));
    }
    check_names(&others, start, args)?;
    let mut profiles = profiles(context);

    let chosen =
        if args.service.is_empty() { vec![guess(&others, &profiles, start, args)?] } else { args.service.clone() };
    let mut services = Vec::new();
    for name in &chosen {
        services.extend(others.extract_if(.., |service| service.name == *name).take(1));
    }
    let programs = services.len();
    for program in &services {
        activate(program, &mut others, &mut profiles);
    }
    // Report errors in the file first, because they can cause other errors.
    for program in &mut services {
        context.report.errors.append(&mut program.report.errors);
    }
    let command = set_command(&mut services[0], context);
    context.report.defer(command);
    if let Some(repository) = &mut context.repository
        && !repository.take_versions(&services[0].pythons)
        && !context.is_running
    {
        let message =
            "import did not find a virtual environment, so the pod gets the newest packages that the repository allows";
        context.report.add(Level::Notice, &services[0].place, message);
    }
    let known_role = args.role.or_else(|| role(&services[0]));
    let role = known_role.unwrap_or(Role::Validator);

    let (mut watchtowers, mut updaters) = (Vec::new(), Vec::new());
    for service in others {
        let (place, name, report) = (&service.place, &service.name, &mut context.report);
        if args.skip.contains(name) {
            report.needless(place, name, "--skip names it");
        } else if !is_active(&service, &profiles) {
            report.needless(place, name, "its profile is off. --profile turns it on");
        } else if service.image_is("watchtower") || service.restart_behaviour == RestartBehaviour::Supervises {
            report.needless(place, name, "`spec.updates` replaces it");
            if context.is_compose {
                watchtowers.push(Watchtower::of(&service));
            }
            updaters.push(service);
        } else if service.image_is("autoheal") {
            report.unsupported(place, name, "it needs Docker. A `livenessProbe` restarts an unhealthy container");
        } else if service.image_is("subtensor") {
            report.left_out(place, name, "the pod uses the Network's chain");
        } else if uses_wallet(&service) || (service.image.is_none() && service.build.is_none()) {
            let both = format!("`{} {}`", flags_of(&services[..programs]), flag("--service", name));
            if services[..programs].iter().any(|program| program.dependencies.contains_key(name)) {
                report.errors.push(place.error(format!(
                    "the main service depends on `{name}`, which needs a wallet too.\n\
                     To share the hotkey, pass {both}.\n\
                     If the main service works without it, pass `{}`",
                    flag("--skip", name)
                )));
            } else if !context.is_compose && may_restart(&service, &services[0], role) {
                let reason = format!("the steps stop it as an updater. If your app needs it, pass {both}");
                if context.is_running {
                    report.needless(place, name, "it may be an updater");
                } else {
                    report.left_out(place, name, &reason);
                }
                updaters.push(service);
            } else if shares_data(&service, &services[0]) {
                report.left_out(place, name, &format!("it will not see the migrated volume. To keep it, pass {both}"));
            } else {
                let reason = format!(
                    "it may be another validator or miner. Import it separately, or share the wallet with {both}"
                );
                report.left_out(place, name, &reason);
            }
        } else {
            services.push(service);
        }
    }
    for (index, service) in services.iter_mut().enumerate() {
        context.report.errors.append(&mut service.report.errors);
        let image = set_image(service, index < programs, context);
        context.report.defer(image);
    }
    if known_role.is_none() {
        let message = format!(
            "{} does not show whether this is a validator or a miner: pass `--role validator` or `--role miner`",
            context.input()
        );
        context.report.errors.push(services[0].place.error(message));
    }
    mark_written(services.iter_mut().flat_map(|service| &mut service.mounts).collect());
    ensure!(
        context.repository.is_none() || args.follow.is_empty(),
        "--follow only applies to images: a repository follows its branch, or the one in --ref"
    );
    let followed = Followed::find(&watchtowers, &args.follow, &mut services)?;
    if context.repository.is_none() {
        followed.mention_program(&mut services[0]);
    }
    Ok(Selection { services, programs, role, is_role_known: known_role.is_some(), followed, updaters })
}

fn profiles(context: &Context) -> Vec<String> {
    match context.variables.known.get("COMPOSE_PROFILES") {
        Some(variable) if context.args.profile.is_empty() => {
            variable.text.reveal().split(',').map(|name| name.trim().into()).collect()
        }
        _ => context.args.profile.clone(),
    }
}

/// Returns the services to import as separate Miners. The list is empty unless the file has several miners with
/// different hotkeys, and the user has passed no flag that applies to a single miner.
pub(super) fn miners(services: &[Service], context: &Context) -> Vec<String> {
    let args = context.args;
    let is_for_one = !args.service.is_empty()
        || !args.port.is_empty()
        || [&args.name, &args.hotkey_secret, &args.command].iter().any(|flag| flag.is_some())
        || args.wallet.is_some();
    let candidates = candidates(services, &profiles(context), args);
    let identity = |service: &Service| [NETUID, WALLET, HOTKEY].map(|setting| Some(setting.find(service)?.0));
    let identities: BTreeSet<_> = candidates.iter().map(|service| identity(service)).collect();
    let are_miners = candidates.iter().all(|service| role(service).or(args.role) == Some(Role::Miner));
    if is_for_one || !are_miners || candidates.len() < 2 || identities.len() < candidates.len() {
        return Vec::new();
    }
    candidates.iter().map(|service| service.name.clone()).collect()
}

/// Formats the `--service` flags that select these services.
pub(super) fn flags_of(programs: &[Service]) -> String {
    programs.iter().map(|program| flag("--service", &program.name)).collect::<Vec<_>>().join(" ")
}

fn shares_data(service: &Service, program: &Service) -> bool {
    let is_data = |mount: &&Mount| {
        !mount.is_read_only && !matches!(mount.source, Source::Memory(_)) && WalletMount::of(mount, program).is_none()
    };
    program.mounts.iter().filter(is_data).any(|mount| service.mounts.iter().any(|own| own.source == mount.source))
}

/// Returns whether a pm2 app looks like a helper of the main app rather than a separate validator or miner. Any helper
/// may be an updater, because an updater can call pm2 from a file other than its script.
fn may_restart(app: &Service, program: &Service, of_program: Role) -> bool {
    !uses_wallet(app)
        && !app.named_ports().iter().any(|(name, _)| name.starts_with("--"))
        && role(app).is_none_or(|own| own == of_program)
        && !app.words().take(2).eq(program.words().take(2))
}

/// Enables the services that Compose started together with the main service, if none of the main service's profiles is
/// enabled. If it has exactly one profile, that profile is enabled. Otherwise it was started by name, in which case
/// Compose starts only its dependencies.
fn activate(program: &Service, others: &mut [Service], profiles: &mut Vec<String>) {
    if is_active(program, profiles) {
        return;
    }
    if let [only] = &program.profiles[..] {
        profiles.push(only.clone());
        return;
    }
    let mut needed: Vec<String> = program.dependencies.keys().cloned().collect();
    while let Some(name) = needed.pop() {
        for other in others.iter_mut().filter(|other| other.name == name && !other.profiles.is_empty()) {
            other.profiles.clear();
            needed.extend(other.dependencies.keys().cloned());
        }
    }
}

fn mark_written(mounts: Vec<&mut Mount>) {
    let written: Vec<_> = mounts.iter().filter(|mount| mount.is_written).map(|mount| mount.source.clone()).collect();
    for mount in mounts {
        mount.is_written = written.contains(&mount.source);
    }
}

fn set_command(program: &mut Service, context: &Context) -> Result<()> {
    let args = context.args;
    if let Some(line) = &args.command {
        program.args_place = Place::start("--command");
        (program.entrypoint, program.args) =
            (pm2::command_line(&line.as_str().into(), &program.args_place)?, Vec::new());
    } else if program.restart_behaviour == RestartBehaviour::Supervises
        && args.image.is_empty()
        && !args.accept.contains(&AcceptedLimitation::NoPm2)
    {
        return Err(program.place.error(
            "this script starts the app with pm2, which the pod does not have.\n\
             Import the output of `pm2 jlist`, or pass the app's own command with --command. \
             `spec.updates` installs its releases.\n\
             If the script works without pm2, pass --accept=no-pm2",
        ));
    }
    Ok(())
}

/// Checks that every service named by a flag or a dependency exists.
fn check_names(services: &[Service], start: &Place, args: &Args) -> Result<()> {
    let of_images = args.image.iter().filter_map(|image| Some(image.split_once('=')?.0));
    let of_flags = [&args.service, &args.skip, &args.once, &args.keep_running, &args.follow]
        .into_iter()
        .flatten()
        .map(String::as_str)
        .chain(of_images)
        .map(|name| (name, start));
    let dependencies = services.iter().flat_map(|service| &service.dependencies);
    for (name, place) in of_flags.chain(dependencies.map(|(name, (_, place))| (name.as_str(), place))) {
        let exists = services.iter().any(|service| service.name == name);
        ensure!(exists, "{place}: there is no service `{name}`: name one of {}", names(services.iter()));
    }
    Ok(())
}

fn names<'a>(services: impl Iterator<Item = &'a Service>) -> String {
    services.map(|service| format!("`{}` (line {})", service.name, service.place.line)).collect::<Vec<_>>().join(", ")
}

fn is_active(service: &Service, profiles: &[String]) -> bool {
    service.profiles.is_empty() || profiles.iter().any(|profile| profile == "*" || service.profiles.contains(profile))
}

/// Returns whether a service has a wallet mount or wallet flags. Environment variables are ignored, because services
/// often share an `env_file`.
fn uses_wallet(service: &Service) -> bool {
    settings::wallet_mount(service).is_some() || flags::of(service).iter().any(|flag| flag.name.starts_with("wallet"))
}

/// Returns the candidates for the main service. Each test narrows the list, unless no candidate passes it.
fn candidates<'a>(services: &'a [Service], profiles: &[String], args: &Args) -> Vec<&'a Service> {
    let is_tool = |service: &Service| ["watchtower", "autoheal", "subtensor"].iter().any(|tool| service.image_is(tool));
    let mut candidates: Vec<_> =
        services.iter().filter(|service| !args.skip.contains(&service.name) && !is_tool(service)).collect();
    let tests: [&dyn Fn(&Service) -> bool; 6] = [
        &|service| service.restart_behaviour != RestartBehaviour::Supervises,
        &uses_wallet,
        &|service| WALLET.find(service).or_else(|| HOTKEY.find(service)).is_some(),
        &|service| args.role.is_some() && role(service) == args.role,
        &|service| is_active(service, profiles),
        &|service| uses_wallet(service) || role(service).is_some(),
    ];
    for test in tests {
        if candidates.iter().any(|service| test(service)) {
            candidates.retain(|service| test(service));
        }
    }
    candidates
}

/// Returns the main service's name, or fails unless there is exactly one candidate.
fn guess(services: &[Service], profiles: &[String], start: &Place, args: &Args) -> Result<String> {
    let candidates = candidates(services, profiles, args);
    match candidates[..] {
        [] => bail!("{start}: no service looks like a validator or miner: choose one with --service"),
        [program] => Ok(program.name.clone()),
        [first, ..] => bail!(
            "{}: several services could be the validator or miner: {}: choose one with --service",
            first.place,
            names(candidates.iter().copied())
        ),
    }
}

/// Infers the role from the service's command, name or image, in that order.
fn role(service: &Service) -> Option<Role> {
    let words: Vec<_> = service.words().map(Text::reveal).collect();
    let command = words.join(" ").split(" --").next().map(String::from);
    [command, Some(service.name.clone()), service.image.clone()].into_iter().flatten().find_map(|text| {
        let text = text.to_lowercase();
        let has = |prefix: &str| text.split(|c: char| !c.is_ascii_alphabetic()).any(|word| word.starts_with(prefix));
        match (has("vali"), has("miner")) {
            (true, false) => Some(Role::Validator),
            (false, true) => Some(Role::Miner),
            _ => None,
        }
    })
}

fn set_image(service: &mut Service, is_program: bool, context: &Context) -> Result<()> {
    let of_flag = context.args.image.iter().rev().find_map(|value| match value.split_once('=') {
        Some((name, image)) => (name == service.name).then_some(image),
        None => is_program.then_some(value.as_str()),
    });
    if let Some(place) = service.build.as_ref().filter(|_| of_flag.is_none()) {
        service.report.left_out(place, "build", "Kubernetes does not build images. Push this one to a registry");
    }
    service.image = of_flag
        .map(Into::into)
        .or(service.image.take())
        .or(context.repository.as_ref().map(|repository| repository.image.clone()));
    let name = &service.name;
    let fix = match (&service.build, is_program) {
        (None, true) => "pass `--image IMAGE`, or `--git URL` for a pm2 app".into(),
        _ => format!("build it, push it to a registry, and pass `{}`", flag("--image", &format!("{name}=IMAGE"))),
    };
    let is_valid =
        service.image.as_ref().is_some_and(|image| !image.is_empty() && !image.contains(char::is_whitespace));
    ensure!(is_valid, "{}: `{name}` has no valid image: {fix}", service.build.as_ref().unwrap_or(&service.place));
    Ok(())
}
