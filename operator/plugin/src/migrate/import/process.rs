//! Converts the settings that control how a service's process is supervised, stopped and restarted.
//!
//! Kubernetes has no counterpart of Docker's `init`. Its substitute, `shareProcessNamespace`, would let the subnet's
//! code read the hotkey from the sidecar's process. A wrapper around the command is not possible either, because
//! `import` cannot see an image's entrypoint. The hook is loaded whatever the command, so it provides the init process.

use super::Context;
use super::service::Service;
use super::text::Text;
use super::variables::Variable;

/// The environment variable that makes the hook start an init process. Its value is the signal that stops the program.
const INIT: &str = "MYCELIUM_INIT";
const SIGNALS: [&str; 6] = ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2"];
const NEEDS_HOOK: &str = "the signing hook provides this, and this container runs without the hook";

pub(super) fn convert(service: &mut Service, is_program: bool, context: &Context) {
    let has_hook = is_program && context.args.mount_hotkey.is_none();
    // The launcher of a git repository already reaps orphans, and sends SIGINT to all processes.
    let has_launcher = is_program && context.repository.is_some();
    if context.is_compose {
        convert_init(service, has_hook);
    } else if !has_launcher && has_hook {
        set_init(service, "SIGINT");
        if starts_with_shell(service) {
            let reason = "a stop only signals the shell, so the app is killed without saving, unless the script starts \
                          Python with `exec`. Start Python with --command, or run the app from git";
            service.report.unsupported(&service.place, "stop_signal", reason);
        }
    } else if !has_launcher {
        let message =
            "the app is stopped with SIGTERM, and not with SIGINT as under pm2: to keep that, run it from git";
        service.report.warn(&service.place, message);
    }

    let Some((seconds, place)) = service.restart_delay.take() else { return };
    if has_launcher {
        // A crash does not wait, because it must be noticed in time to roll back a bad release.
        let script = format!("trap exit INT TERM; \"$@\" && sleep {seconds}");
        service.entrypoint.splice(0..0, ["sh", "-c", &script, "sh"].map(Text::from));
    } else {
        let reason = "Kubernetes restarts the container much sooner. To keep the delay, run the app from git";
        service.report.unsupported(&place, "restart_delay", reason);
    }
}

fn convert_init(service: &mut Service, has_hook: bool) {
    if let Some(place) = service.init.take() {
        if has_hook {
            set_init(service, "SIGTERM");
        } else {
            service.report.unsupported(&place, "init", NEEDS_HOOK);
        }
    }

    let Some((written, place)) = service.stop_signal.take() else { return };
    let signal = format!("SIG{}", written.to_uppercase().trim_start_matches("SIG"));
    if signal == "SIGTERM" {
        return;
    }
    if !has_hook {
        service.report.unsupported(&place, "stop_signal", NEEDS_HOOK);
    } else if SIGNALS.contains(&&*signal) {
        set_init(service, &signal);
        if starts_with_shell(service) {
            let reason = "the shell receives SIGTERM instead, unless it starts Python with `exec`";
            service.report.unsupported(&place, "stop_signal", reason);
        }
    } else {
        service.report.unsupported(&place, "stop_signal", &format!("use one of {}", SIGNALS.join(", ")));
    }
}

/// Returns whether a shell is process 1. The hook's init process only starts if Python is.
fn starts_with_shell(service: &Service) -> bool {
    let command = service.words().next().map_or_default(Text::reveal);
    matches!(command.rsplit('/').next(), Some("sh" | "bash"))
}

fn set_init(service: &mut Service, signal: &str) {
    service.environment.insert(INIT.into(), Variable { text: signal.into(), place: service.place.clone() });
}
