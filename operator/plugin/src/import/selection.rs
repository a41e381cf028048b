//! Decides which service is the program, and which others run beside it.

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use super::service::Service;
use super::settings::{self, HOTKEY, WALLET};
use super::source::Place;
use super::text::Text;
use super::{Args, Context, flags, git};

/// Each service is a container of one pod.
const MAX_SERVICES: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Role {
    Validator,
    Miner,
}

pub(super) struct Selection {
    /// The first one is the program.
    pub(super) services: Vec<Service>,
    /// The number of services at the start of the list that get the wallet.
    pub(super) programs: usize,
    pub(super) role: Role,
    /// `spec.updates`.
    pub(super) updates: Option<Value>,
}

pub(super) fn select(mut others: Vec<Service>, start: &Place, context: &mut Context) -> Result<Selection> {
    let args = context.args;
    if others.is_empty() || others.len() > MAX_SERVICES {
        let count = others.len();
        return Err(start.error(format!("the file has {count} services or apps: import one with 1 to {MAX_SERVICES}")));
    }
    check_names(&others, start, args)?;
    let mut profiles = args.profile.clone();
    let of_variable = context.variables.known.get("COMPOSE_PROFILES").filter(|_| profiles.is_empty());
    profiles.extend(of_variable.map(|variable| variable.text.reveal()).unwrap_or_default().split(',').map(Into::into));

    let chosen =
        if args.service.is_empty() { vec![guess(&others, &profiles, start, args)?] } else { args.service.clone() };
    let mut services = Vec::new();
    for name in &chosen {
        services.extend(others.extract_if(.., |service| service.name == *name).take(1));
    }
    let programs = services.len();
    profiles.extend(services.iter().flat_map(|service| service.profiles.clone()));
    let role = args.role.or_else(|| role(&services[0]));
    let role = role.ok_or_else(|| {
        services[0].place.error("the file does not show what the program is: pass `--role validator` or `--role miner`")
    })?;

    let mut updates = (services[0].is_watched == Some(true)).then(|| json!({}));
    for service in others {
        let reason = if args.skip.contains(&service.name) {
            "--skip names it"
        } else if !is_active(&service, &profiles) {
            "its profile is off. --profile turns it on"
        } else if service.image_is("watchtower") {
            updates = watchtower(&service, &services[0]);
            if updates.is_some() {
                "`spec.updates` replaces it, for the program only"
            } else {
                "it does not update the program"
            }
        } else if service.image_is("autoheal") {
            "it needs Docker. A `livenessProbe` restarts a container that is not healthy"
        } else if service.image_is("subtensor") {
            "the program uses the chain of its Network"
        } else if uses_wallet(&service) || (service.image.is_none() && service.build.is_none()) {
            "it may be another program. Import it by itself, or name both with --service to share the wallet"
        } else {
            services.push(service);
            continue;
        };
        context.report.left_out(&service.place, &service.name, reason);
    }
    if updates.is_some() {
        // A pull at each restart would bypass the trial of a new image.
        services[0].container["imagePullPolicy"].take();
    }
    for (index, service) in services.iter_mut().enumerate() {
        if !service.report.errors.is_empty() {
            return Err(service.report.errors.remove(0));
        }
        set_image(service, index < programs, args)?;
    }
    Ok(Selection { services, programs, role, updates })
}

/// All services that flags and dependencies name must exist.
fn check_names(services: &[Service], start: &Place, args: &Args) -> Result<()> {
    let of_images = args.image.iter().filter_map(|image| Some(image.split_once('=')?.0));
    let of_flags = args.service.iter().chain(&args.skip).map(String::as_str).chain(of_images).map(|name| (name, start));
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
    service.profiles.is_empty() || service.profiles.iter().any(|profile| profiles.contains(profile))
}

/// Variables are no sign, because services often share one `env_file`.
fn uses_wallet(service: &Service) -> bool {
    settings::wallet_mount(service).is_some() || flags::of(service).iter().any(|flag| flag.name.starts_with("wallet"))
}

/// The name of the program. Each test narrows the candidates, unless none of them passes it.
fn guess(services: &[Service], profiles: &[String], start: &Place, args: &Args) -> Result<String> {
    let is_tool = |service: &Service| ["watchtower", "autoheal", "subtensor"].iter().any(|tool| service.image_is(tool));
    let mut candidates: Vec<_> =
        services.iter().filter(|service| !args.skip.contains(&service.name) && !is_tool(service)).collect();
    let tests: [&dyn Fn(&Service) -> bool; 5] = [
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
    match candidates[..] {
        [] => bail!("{start}: no service can be the program: choose one with --service"),
        [program] => Ok(program.name.clone()),
        [first, ..] => bail!(
            "{}: several services could be the program: {}: choose one with --service",
            first.place,
            names(candidates.iter().copied())
        ),
    }
}

/// The role that the command, the name or the image names, in this order.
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

/// `spec.updates`, if this Watchtower updates the program.
fn watchtower(watchtower: &Service, program: &Service) -> Option<Value> {
    let variable = |name: &str| watchtower.environment.get(name).map(|variable| variable.text.reveal());
    let (mut interval, mut containers) = (variable("WATCHTOWER_POLL_INTERVAL"), Vec::new());
    let mut needs_label = variable("WATCHTOWER_LABEL_ENABLE").is_some_and(|value| matches!(&*value, "true" | "1"));
    let mut only_reports = variable("WATCHTOWER_MONITOR_ONLY").is_some_and(|value| matches!(&*value, "true" | "1"));
    let mut words = watchtower.args.iter().map(Text::reveal);
    while let Some(word) = words.next() {
        let (flag, value) = word.split_once('=').map_or((&*word, None), |(flag, value)| (flag, Some(value.to_owned())));
        match flag {
            "--interval" | "-i" => interval = value.or_else(|| words.next()),
            "--label-enable" | "-e" => needs_label = value.is_none_or(|value| value == "true"),
            "--monitor-only" | "-m" => only_reports = value.is_none_or(|value| value == "true"),
            "--scope" | "--schedule" | "-s" | "--stop-timeout" | "-t" | "--notification-url" => {
                value.or_else(|| words.next());
            }
            _ if !flag.starts_with('-') => containers.push(word),
            _ => {}
        }
    }
    // Without `container_name`, Compose calls a container PROJECT-SERVICE-1.
    let is_program =
        |name: &String| program.host_names.iter().any(|own| name == own || name.ends_with(&format!("-{own}-1")));
    let is_named = containers.is_empty() || containers.iter().any(is_program);
    let interval = interval.and_then(|seconds| seconds.parse::<u32>().ok());
    (is_named && !only_reports && program.is_watched.unwrap_or(!needs_label))
        .then(|| interval.map_or(json!({}), |seconds| json!({ "intervalSeconds": seconds.clamp(10, 86400) })))
}

fn set_image(service: &mut Service, is_program: bool, args: &Args) -> Result<()> {
    let of_flag = args.image.iter().rev().find_map(|flag| match flag.split_once('=') {
        Some((name, image)) => (name == service.name).then_some(image),
        None => is_program.then_some(flag.as_str()),
    });
    if let Some(place) = service.build.as_ref().filter(|_| of_flag.is_none()) {
        service.report.left_out(place, "build", "Kubernetes builds no images. Push this one to a registry");
    }
    service.image = of_flag.map(Into::into).or(service.image.take()).or(args.git.as_ref().map(|_| git::IMAGE.into()));
    let name = &service.name;
    let fix = match (&service.build, is_program) {
        (None, true) => "pass `--image IMAGE`, or `--git URL --revision HASH` for a pm2 app".into(),
        _ => format!("build it, push it to a registry, and pass `--image {name}=IMAGE`"),
    };
    let is_valid =
        service.image.as_ref().is_some_and(|image| !image.is_empty() && !image.contains(char::is_whitespace));
    ensure!(is_valid, "{}: `{name}` has no valid image: {fix}", service.build.as_ref().unwrap_or(&service.place));
    Ok(())
}
