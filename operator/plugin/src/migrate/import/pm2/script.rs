//! Finds `pm2 start` in a command line or a shell script, without running anything.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};

use super::{App, start};
use crate::migrate::import::service::Service;
use crate::migrate::import::source::{self, Place};
use crate::migrate::import::text::{Origin, Text};
use crate::migrate::import::variables::{Environment, Scope, Variable, is_name};
use crate::migrate::import::{Context, document};

/// Options of `pm2 start` that take a value.
const WITH_VALUE: &str = "name interpreter interpreter_args node_args cwd kill_timeout max_memory_restart only env instances \
    log output error pid namespace log_date_format log_type restart_delay exp_backoff_restart_delay max_restarts min_uptime \
    cron cron_restart ignore_watch watch_delay listen_timeout stop_exit_codes user uid gid ext filter_env";

pub(in crate::migrate::import) fn services(text: &str, first: &Place, context: &mut Context) -> Result<Vec<Service>> {
    let mut services = Vec::new();
    for (line, command) in commands(text) {
        let place = first.at_line(line);
        let words = Text::from(command.as_str()).words(false).map_err(|error| place.error(error))?.0;
        let mut names = words.iter().filter(|word| assignment(word).is_none()).map(Text::reveal);
        let names = (names.next(), names.next());
        let is_start = matches!(&names, (Some(program), Some(verb)) if program.rsplit('/').next() == Some("pm2") && verb == "start");
        let is_assignment = matches!((names.0.as_deref(), &names.1), (None | Some("export"), None));
        if !is_start && !is_assignment {
            context.report.warn(&place, "a command is left out: import converts only `pm2 start` and variables");
            continue;
        }
        if command.contains('\0') {
            return Err(place.error(
                "import never runs a command: import the output of `pm2 jlist`, or replace `$(…)` by its result",
            ));
        }
        let expanded = context.variables.expand(&command, Scope::HostPath, &place)?;
        let mut words = expanded.words(false).map_err(|error| place.error(error))?.0.into_iter().peekable();
        words.next_if(|word| word.reveal() == "export");
        let mut own = Environment::new();
        while let Some((name, value)) = words.peek().and_then(assignment) {
            own.insert(name, Variable { text: Text::new(&value.reveal(), Origin::Secret), place: place.clone() });
            words.next();
        }
        if is_start {
            for mut service in started(words.skip(2), &place, context)? {
                service.environment.extend(own.clone());
                services.push(service);
            }
        } else {
            context.variables.known.append(&mut own);
        }
    }
    Ok(services)
}

fn assignment(word: &Text) -> Option<(String, Text)> {
    word.assignment().filter(|(name, _)| is_name(name))
}

/// Splits a script into commands with their line numbers, and strips comments. `$` is doubled where the shell would not
/// expand it, and a NUL character marks a command substitution.
fn commands(text: &str) -> Vec<(usize, String)> {
    let (mut commands, mut line, mut quote) = (vec![(1, String::new())], 1, None);
    let mut chars = text.chars().peekable();
    while let (Some(c), Some((_, command))) = (chars.next(), commands.last_mut()) {
        line += usize::from(c == '\n');
        match (c, quote) {
            ('$', Some('\'')) => command.push_str("$$"),
            ('\\', None | Some('"')) => match chars.next().unwrap_or(' ') {
                '\n' => line += 1,
                '$' => command.push_str("$$"),
                next => command.extend([c, next]),
            },
            ('`', None | Some('"')) => command.push('\0'),
            ('$', _) if chars.peek() == Some(&'(') => command.push('\0'),
            // Skip the shell prompt in a pasted command.
            ('$', None) if command.is_empty() && chars.peek() == Some(&' ') => {}
            ('#', None) if command.is_empty() || command.ends_with([' ', '\t']) => {
                while chars.next_if(|c| *c != '\n').is_some() {}
            }
            ('&', None) if command.ends_with('>') => {}
            ('\n' | ';' | '&' | '|', None) => commands.push((line, String::new())),
            _ => {
                if matches!(c, '"' | '\'') && quote.is_none_or(|open| open == c) {
                    quote = quote.xor(Some(c));
                }
                command.push(c);
            }
        }
    }
    commands.retain(|(_, command)| !command.trim().is_empty());
    commands
}

/// Converts the arguments after `pm2 start` to services.
fn started(mut words: impl Iterator<Item = Text>, place: &Place, context: &mut Context) -> Result<Vec<Service>> {
    let (mut service, mut app) = (start(place, &BTreeMap::new(), context)?, App::default());
    let (mut only, mut profiles) = (None, context.args.profile.clone());
    while let Some(word) = words.next() {
        let text = word.reveal();
        if text == "--" {
            app.args = words.by_ref().collect();
        } else if text.starts_with('-') {
            let (option, value) = word.assignment().map_or((text, None), |(option, value)| (option, Some(value)));
            let key = option.trim_start_matches('-').replace('-', "_");
            let short =
                [("n", "name"), ("i", "instances"), ("l", "log"), ("o", "output"), ("e", "error"), ("c", "cron")];
            let key = short.iter().find(|(short, _)| *short == key).map_or(key.as_str(), |(_, long)| long);
            let value =
                value.or_else(|| WITH_VALUE.split(' ').any(|known| known == key).then(|| words.next()).flatten());
            match key {
                "only" => only = value.map(|names| names.reveal()),
                "env" => profiles.extend(value.map(|name| name.reveal())),
                _ => app.set(&mut service, key, value.into_iter().collect(), false, place)?,
            }
        } else if app.script.0.is_empty() {
            app.script = word;
        } else {
            return Err(place.error("`pm2 start` has a second script: put `--` before the script's arguments"));
        }
    }
    let script = app.script.reveal();
    let endings = [".json", ".yaml", ".yml", ".config.js", ".config.cjs", ".config.mjs"];
    if script.contains(' ') || !endings.iter().any(|ending| script.ends_with(ending)) {
        return Ok(vec![app.finish(service, context)?]);
    }
    let path = place.resolve(&script);
    let text = source::read(&path).with_context(|| place.to_string())?;
    context.variables.charge(text.len()).map_err(|error| place.error(error))?;
    context.report.messages.append(&mut service.report.messages);
    context.report.unsupported.append(&mut service.report.unsupported);
    let mut services = super::services(&document(&text, &Place::start(path))?, &profiles, context)?;
    services
        .retain(|service| only.as_ref().is_none_or(|names| names.split(',').any(|name| name.trim() == service.name)));
    Ok(services)
}
