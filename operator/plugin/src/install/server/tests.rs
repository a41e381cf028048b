//! Tests of the host checks. The sample texts use the Linux formats of amd64 and arm64.

use super::*;
use crate::install::check::Level;

const ROUTES: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
enp5s0\t00000000\t016433C6\t0003\t0\t0\t0\t00000000\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
tun0\t00000000\t0100080A\t0003\t0\t0\t0\t00000080\t0\t0\t0
";

fn routes(table: &str) -> Vec<RouteEntry> {
    RouteEntries::from_read(table.as_bytes()).unwrap().0
}

fn healthy() -> Server {
    Server {
        host_name: "server-1".into(),
        kernel: "6.8.0-45-generic".into(),
        has_service_manager: true,
        controllers: Some("cpuset cpu io memory hugetlb pids rdma misc\n".into()),
        available_memory: 30 * GIB,
        listeners: vec!["0.0.0.0:8091".parse().unwrap()],
        routes: routes(ROUTES),
        iptables: "iptables v1.8.10 (nf_tables)\n".into(),
        free_bytes: 100 * GIB,
        ..Server::default()
    }
}

fn problems(server: &Server, network: &str) -> Vec<Check> {
    server.checks(network.parse().unwrap()).into_iter().filter(|check| check.level != Level::Ok).collect()
}

#[test]
fn server_with_docker_a_vpn_and_a_miner_passes() {
    let server = healthy();
    assert_eq!(problems(&server, k3s::POD_NETWORK), []);
    assert_eq!((server.public_interface(), server.has_faulty_iptables()), ("enp5s0", false));
    assert!(Server { iptables: "iptables v1.8.4 (legacy)".into(), ..server }.has_faulty_iptables());
}

#[test]
fn each_fault_of_a_server_has_one_line_with_its_fix() {
    let v1 = |enabled: bool| Server {
        controllers: None,
        cgroups: vec![CGroupController { name: "memory".into(), hierarchy: 7, num_cgroups: 151, enabled }],
        ..healthy()
    };
    let memory = |kib: u64| Server { available_memory: kib * 1024, ..healthy() };
    let route = |row: &str| Server { routes: routes(&format!("{ROUTES}{row}\t0\t0\t0\n")), ..healthy() };
    let api_server = vec!["[::]:6443".parse().unwrap()];
    for (server, level, words) in [
        (Server { kernel: "3.10.0-1160.el7.x86_64".into(), ..healthy() }, Level::Failed, "upgrade to 4.18"),
        (Server { has_service_manager: false, ..healthy() }, Level::Failed, "systemd"),
        (v1(true), Level::Warning, "unified_cgroup_hierarchy"),
        (v1(false), Level::Failed, "cgroup_enable=memory"),
        (Server { controllers: Some("cpuset cpu io pids".into()), ..healthy() }, Level::Failed, "cgroup_enable=memory"),
        (memory(900_000), Level::Failed, "878 MiB are available"),
        (memory(1_600_000), Level::Warning, "add memory"),
        (
            Server { free_bytes: 5 * GIB, ..healthy() },
            Level::Failed,
            "5.0 GiB are free, and pods are evicted below 3.0",
        ),
        (Server { free_bytes: 15 * GIB, ..healthy() }, Level::Warning, "free some space"),
        (Server { listeners: api_server, ..healthy() }, Level::Failed, "k3s needs 6443:"),
        (route("wg0\t00072B0A\t00000000\t0001\t0\t0\t0\t00FFFFFF"), Level::Failed, "10.43.7.0/24 of wg0"),
        (route("ens10\t0000000A\t0100000A\t0003\t0\t0\t0\t000000FF"), Level::Warning, "10.0.0.0/8 of ens10"),
    ] {
        let found = problems(&server, k3s::POD_NETWORK);
        assert!(matches!(&found[..], [one] if one.level == level && one.text.contains(words)), "{words}: {found:?}");
    }
    assert_eq!(problems(&route("wg0\t00072B0A\t00000000\t0001\t0\t0\t0\t00FFFFFF"), "10.52.0.0/15"), []);
}
