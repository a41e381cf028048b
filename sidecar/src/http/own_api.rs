//! Prevents the subnet's code from obtaining a signature for an owner-only request to a sidecar's API. The hotkey's
//! sidecars on other subnets would accept such a request.

use sidecar_peer::handshake::btauth;
use sidecar_signer::innermost;
use sidecar_util::{Hotkey, ValueError};

use super::principal::Role;
use super::routes::ROUTER;

/// Rejects a message that is the `btauth/1` text of an owner-only request, addressed to this hotkey or to any receiver.
pub(super) fn check_message(message: &[u8], own: &Hotkey) -> Result<(), ValueError> {
    let text = innermost(message);
    if !text.starts_with(btauth::PROTOCOL.as_bytes()) {
        return Ok(());
    }
    let text = String::from_utf8_lossy(text);
    match text.splitn(9, '\n').collect::<Vec<_>>()[..] {
        [_, _, method, target, _, _, _, receiver] if receiver == "-" || receiver.parse() == Ok(*own) => {
            check_request("message", method, target)
        }
        _ => Ok(()),
    }
}

/// Rejects a request that is addressed to this sidecar's own hotkey, if only the owner may use its route.
pub(super) fn check_request(field: &str, method: &str, target: &str) -> Result<(), ValueError> {
    // Ignore a trailing slash, as warp's path filters do.
    let path = target.split('?').next().unwrap_or_default().trim_end_matches('/');
    match ROUTER.routes.iter().find(|route| route.serves(method, path)) {
        Some(route) if route.role == Role::Owner => {
            let expected = "is a request to the API of a sidecar: send it to the unix socket, or name another receiver";
            Err(ValueError::new(field, route.path, expected))
        }
        _ => Ok(()),
    }
}
