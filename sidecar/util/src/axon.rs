//! Axons, ports and IP addresses, in both their on-chain and human-readable formats.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ValueError;

/// Protocol of an axon: the byte `protocol` on the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", from = "ProtocolInput")]
pub enum AxonProtocol {
    /// Byte 0 on the chain.
    Tcp,
    /// Byte 1 on the chain.
    Udp,
    /// Any other byte.
    #[serde(untagged)]
    Other(u8),
}

/// An axon protocol as it is deserialised, either by name or by number. The numbers of TCP and UDP are converted to the
/// named variants, so that equal protocols compare equal.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ProtocolInput {
    Tcp,
    Udp,
    #[serde(untagged)]
    Byte(u8),
}

impl From<ProtocolInput> for AxonProtocol {
    fn from(input: ProtocolInput) -> Self {
        match input {
            ProtocolInput::Tcp => Self::Tcp,
            ProtocolInput::Udp => Self::Udp,
            ProtocolInput::Byte(byte) => byte.into(),
        }
    }
}

impl From<u8> for AxonProtocol {
    fn from(byte: u8) -> Self {
        match byte {
            0 => Self::Tcp,
            1 => Self::Udp,
            other => Self::Other(other),
        }
    }
}

/// Address that a neuron has published on the chain.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct Axon {
    /// IP address that peers connect to.
    #[schema(value_type = String)]
    pub ip: IpAddr,
    /// Port that peers connect to.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// Transport protocol.
    pub protocol: AxonProtocol,
    /// Version of the neuron's software. Each subnet chooses its own numbers.
    pub version: u32,
    /// Block at which the axon was published.
    pub block: u64,
}

/// Converts an address from the integer on the chain. `ip_type` is 4 or 6. Returns `None` if no address is published.
pub fn ip_from_chain(ip: u128, ip_type: u8) -> Option<IpAddr> {
    match ip_type {
        _ if ip == 0 => None,
        4 => u32::try_from(ip).ok().map(|ip| Ipv4Addr::from(ip).into()),
        6 => Some(Ipv6Addr::from(ip).into()),
        _ => None,
    }
}

/// Converts an address to the integer and the `ip_type` on the chain.
pub fn ip_to_chain(ip: IpAddr) -> (u128, u8) {
    match ip {
        IpAddr::V4(ip) => (u32::from(ip).into(), 4),
        IpAddr::V6(ip) => (ip.into(), 6),
    }
}

/// Whether an address is public. Private, shared, loopback, link-local, documentation, benchmark, multicast and
/// reserved addresses are not.
pub fn is_public_ip(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => is_public_v4(ip),
        IpAddr::V6(ip) => match ip.to_ipv4_mapped() {
            Some(mapped) => is_public_v4(mapped),
            None => is_public_v6(ip),
        },
    }
}

fn is_public_v4(ip: Ipv4Addr) -> bool {
    let [a, b, c, _] = ip.octets();
    let shared = a == 100 && (64..128).contains(&b);
    let protocol_assignments = a == 192 && b == 0 && c == 0;
    let benchmark = a == 198 && (18..20).contains(&b);
    let reserved = a >= 240;
    !(a == 0
        || ip.is_private()
        || ip.is_loopback()
        || ip.is_link_local()
        || ip.is_documentation()
        || ip.is_multicast()
        || shared
        || protocol_assignments
        || benchmark
        || reserved)
}

fn is_public_v6(ip: Ipv6Addr) -> bool {
    let [first, second, ..] = ip.segments();
    let documentation = first == 0x2001 && second == 0xdb8;
    // Global unicast addresses are in 2000::/3, and all public addresses assigned today are in this range.
    first & 0xe000 == 0x2000 && !documentation
}

/// Checks that an axon address is public. With `allow_private_addresses`, also accepts private and loopback addresses,
/// but never unspecified or multicast ones.
pub fn check_public_ip(field: &str, ip: IpAddr, allow_private_addresses: bool) -> Result<IpAddr, ValueError> {
    let unusable = ip.is_unspecified() || ip.is_multicast();
    if unusable || !(allow_private_addresses || is_public_ip(ip)) {
        let expected = "is not a public address: use a public address, or set `allowPrivateAddresses` of the Network";
        return Err(ValueError::new(field, ip, expected));
    }
    Ok(ip)
}

/// Checks that a port is between 1 and 65535.
pub fn check_port(field: &str, port: i64) -> Result<u16, ValueError> {
    u16::try_from(port)
        .ok()
        .filter(|port| *port != 0)
        .ok_or_else(|| ValueError::new(field, port, "is not a port from 1 to 65535"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn private_and_reserved_addresses_are_not_public() {
        for ip in ["1.1.1.1", "100.128.0.1", "198.20.0.1", "2606:4700::1111"] {
            assert!(is_public_ip(ip.parse().unwrap()), "{ip}");
        }
        for ip in [
            "10.0.0.1",
            "127.0.0.1",
            "169.254.1.1",
            "192.168.0.1",
            "172.16.0.1",
            "100.64.0.1",
            "0.0.0.0",
            "198.18.0.1",
            "203.0.113.1",
            "224.0.0.1",
            "255.255.255.255",
            "::1",
            "fe80::1",
            "fc00::1",
            "2001:db8::1",
            "::ffff:10.0.0.1",
            "ff02::1",
            "::",
        ] {
            assert!(!is_public_ip(ip.parse().unwrap()), "{ip}");
        }
    }

    #[test]
    fn private_addresses_need_permission_and_unspecified_ones_are_never_accepted() {
        assert!(check_public_ip("axon.address", "10.0.0.1".parse().unwrap(), true).is_ok());
        assert!(check_public_ip("axon.address", "0.0.0.0".parse().unwrap(), true).is_err());
        let error = check_public_ip("axon.address", "10.0.0.1".parse().unwrap(), false).unwrap_err();
        assert!(error.to_string().starts_with("axon.address: `10.0.0.1` is not a public address"), "{error}");
    }

    #[test]
    fn ports_start_at_one() {
        assert_eq!(check_port("axon.port", 8091).unwrap(), 8091);
        assert!(check_port("axon.port", 0).is_err() && check_port("axon.port", 65536).is_err());
    }

    proptest! {
        #[test]
        fn chain_integer_round_trips(ip: IpAddr) {
            prop_assume!(!ip.is_unspecified());
            let (number, ip_type) = ip_to_chain(ip);
            prop_assert_eq!(ip_from_chain(number, ip_type), Some(ip));
        }

        #[test]
        fn invalid_chain_integers_never_cause_a_panic(ip: u128, ip_type: u8) {
            let _ = ip_from_chain(ip, ip_type);
        }
    }
}
