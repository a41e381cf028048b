//! Tests who can connect to a validator's ports. The local cluster enforces policies with the same controller as k3s.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::network_namespace;
use e2e::command;
use e2e::layout::Layout;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::wallet::subnet::Subnet;
use crate::world::{PATIENCE, SYSTEM};

const IMAGE: &str = "localhost/mycelium/example:dev";
const POD: &str = "validator-validator";

/// The ports of the validator's pod.
const REDIS: u16 = 6379;
const ON_LOOPBACK: u16 = 25432;
const ON_HOST: u16 = 28080;
const AXON: u16 = 8091;
const API: u16 = 3000;
const PROBED: u16 = 7000;
const SIDECAR: u16 = 28471;
const GROUP: u16 = 28472;
const PORTS: [u16; 8] = [API, REDIS, PROBED, AXON, ON_LOOPBACK, ON_HOST, SIDECAR, GROUP];

/// Accepts connections on the ports in its arguments.
const LISTEN: &str = "
import select, socket, sys
servers = [socket.create_server(('', int(port))) for port in sys.argv[1:]]
while True:
    for server in select.select(servers, [], [])[0]:
        server.accept()[0].close()
";

/// Prints the ports that accept a connection. The arguments are a host and its ports.
const CONNECT: &str = "
import socket, sys
for port in sys.argv[2:]:
    with socket.socket() as client:
        client.settimeout(3)
        if client.connect_ex((sys.argv[1], int(port))) == 0:
            print(port)
";

/// Sends an echo request, and installs a `ping` with the file capability that Debian 12 and Ubuntu give it.
const PING: &str = "
import os, shutil, socket, struct, subprocess, sys
try:
    socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    sys.exit('the container has a raw socket')
except PermissionError:
    pass
echo = socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP)
echo.settimeout(10)
echo.sendto(struct.pack('!BBHHH', 8, 0, 0, 0, 1), (sys.argv[1], 0))
assert echo.recv(64)[0] == 0

os.makedirs('/bin', exist_ok=True)
shutil.copy(sys.executable, '/bin/ping')
os.setxattr('/bin/ping', 'security.capability', struct.pack('<5I', 0x02000001, 1 << 13, 0, 0, 0))
subprocess.run([sys.executable, '-c', 'import subprocess; subprocess.run([\"ping\", \"-V\"], check=True)'], check=True)
";

#[derive(Debug, Clone, Copy)]
enum Client {
    OtherValidator,
    /// A pod that Mycelium has not created.
    Prometheus,
    /// A process on the Kubernetes node.
    Server,
    /// A process outside the cluster.
    Internet,
}

fn container(ports: &[u16]) -> Value {
    let args: Vec<String> = ports.iter().map(u16::to_string).collect();
    json!({ "name": "main", "image": IMAGE, "command": ["python3", "-c", LISTEN], "args": args })
}

fn open_ports(subnet: &Subnet, client: Client, host: &str, ports: &[u16]) -> Result<Vec<u16>> {
    let numbers: Vec<String> = ports.iter().map(u16::to_string).collect();
    let mut args = vec!["python3", "-c", CONNECT, host];
    args.extend(numbers.iter().map(String::as_str));
    let printed = match client {
        Client::OtherValidator => subnet.exec("validator-second", "main", &args)?,
        Client::Prometheus => subnet.exec("prometheus", "main", &args)?,
        Client::Server => {
            let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
            command::run(command::inside(&network_namespace(&layout), args[0]).args(&args[1..]))?
        }
        Client::Internet => {
            let address = host.parse::<std::net::IpAddr>()?;
            let is_open =
                |port: &u16| TcpStream::connect_timeout(&(address, *port).into(), Duration::from_secs(3)).is_ok();
            return Ok(ports.iter().copied().filter(is_open).collect());
        }
    };
    printed.lines().map(|line| Ok(line.parse()?)).collect()
}

/// Waits until a client reaches exactly the ports in `expected`, out of those in `tried`.
#[track_caller]
fn until_reaches(subnet: &Subnet, client: Client, (host, tried): (&str, &[u16]), expected: &[u16]) -> Result<()> {
    let line = std::panic::Location::caller().line();
    wait_until(PATIENCE, &format!("{client:?} to reach {expected:?} of {host} in line {line}"), || {
        let open = open_ports(subnet, client, host, tried)?;
        ensure!(open == expected, "it reaches {open:?}");
        Ok(())
    })
}

fn node_port(subnet: &Subnet, service: &str) -> Result<u16> {
    let service = subnet.get(&format!("service/{service}"))?;
    Ok(service["spec"]["ports"][0]["nodePort"].as_u64().context("the Service has no NodePort")?.try_into()?)
}

/// Starts two validators and another pod, and waits until the probes pass and the group has a leader.
fn start() -> Result<Subnet> {
    let subnet = Subnet::start("neighbours")?;
    let mut main = container(&[API, REDIS, PROBED, AXON, ON_LOOPBACK, ON_HOST]);
    main["readinessProbe"] = json!({ "tcpSocket": { "port": PROBED }, "periodSeconds": 1 });
    main["ports"] = json!([
        { "containerPort": REDIS },
        { "containerPort": API, "name": "api" },
        { "containerPort": ON_LOOPBACK, "hostPort": ON_LOOPBACK, "hostIP": "127.0.0.1" },
        { "containerPort": ON_HOST, "hostPort": ON_HOST },
    ]);
    let template = |main: Value| json!({ "spec": { "containers": [main] } });
    subnet
        .deploy("validator", json!({ "wallet": {}, "axon": { "exposure": "NodePort" }, "template": template(main) }))?;
    // Most subnets run as root, the only user who could open a raw socket.
    let mut as_root = container(&[AXON]);
    as_root["securityContext"] = json!({ "runAsUser": 0 });
    subnet.deploy("second", json!({ "wallet": {}, "template": template(as_root) }))?;
    subnet.serve("prometheus", json!({ "containers": [container(&[9090])] }), 9090)?;
    for pod in [POD, "validator-second"] {
        subnet.until_condition(&format!("pod/{pod}"), "Ready", "True")?;
        wait_until(PATIENCE, &format!("{pod} to know the leader"), || {
            let status: Value = serde_json::from_str(&subnet.fetch(pod, SIDECAR, "/v1/status")?)?;
            ensure!(status["group"]["leader"].is_string(), "{}", status["group"]);
            Ok(())
        })?;
    }
    Ok(subnet)
}

/// Applies the policies that `networkPolicy.enabled` creates in the subnet's namespace, without those for other pods.
fn apply_chart_policies(subnet: &Subnet) -> Result<()> {
    let mut helm = Command::new(e2e::packages::helm()?);
    helm.args(["template", "mycelium", concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/mycelium")])
        .args(["--namespace", SYSTEM, "--kube-version=1.34.0", "--show-only=templates/networkpolicy.yaml"])
        .arg("--set=operator.image.repository=localhost/operator,sidecar.image.repository=localhost/sidecar")
        .arg(format!(
            "--set=network.create=false,networkPolicy.enabled=true,networkPolicy.namespaces={{{}}}",
            subnet.name()
        ));
    let rendered = command::run(&mut helm)?;
    for policy in rendered.split("\n---").filter(|policy| policy.contains(&format!("namespace: \"{}\"", subnet.name())))
    {
        subnet.world.kubectl.apply(policy.as_bytes())?;
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn other_validators_reach_only_published_ports() -> Result<()> {
    let subnet = &start()?;
    let status = subnet.get(&format!("pod/{POD}"))?["status"].take();
    let address = |field: &str| status[field].as_str().context("the pod has no address");
    let (pod, kube_node) = ((address("podIP")?, &PORTS[..]), address("hostIP")?);

    until_reaches(subnet, Client::OtherValidator, pod, &[AXON, ON_HOST, SIDECAR, GROUP])?;
    until_reaches(subnet, Client::Prometheus, pod, &PORTS)?;
    until_reaches(subnet, Client::Server, ("127.0.0.1", &[ON_LOOPBACK]), &[ON_LOOPBACK])?;
    let axon = node_port(subnet, "axon-validator-validator")?;
    let on_node = (kube_node, &[ON_LOOPBACK, ON_HOST, axon][..]);
    until_reaches(subnet, Client::Internet, on_node, &[ON_HOST, axon])?;
    until_reaches(subnet, Client::OtherValidator, on_node, &[ON_HOST, axon])?;
    subnet.exec("validator-second", "main", &["python3", "-c", PING, kube_node])?;

    // A Service publishes a port for as long as it exists.
    subnet.run(&["expose", "pod", POD, "--name=api", "--type=NodePort", "--port=80", "--target-port=api"])?;
    let api = node_port(subnet, "api")?;
    until_reaches(subnet, Client::Internet, (kube_node, &[api]), &[api])?;
    until_reaches(subnet, Client::OtherValidator, ("api", &[80]), &[80])?;
    subnet.run(&["delete", "service/api"])?;
    until_reaches(subnet, Client::OtherValidator, pod, &[AXON, ON_HOST, SIDECAR, GROUP])?;

    // The user's own policy is not widened.
    subnet.apply("networking.k8s.io/v1", "NetworkPolicy", "deny", json!({ "spec": { "podSelector": {} } }))?;
    until_reaches(subnet, Client::Prometheus, pod, &[])?;
    until_reaches(subnet, Client::OtherValidator, pod, &[])?;

    // Neither is the chart's, which opens the axon's default port to everybody.
    apply_chart_policies(subnet)?;
    until_reaches(subnet, Client::OtherValidator, pod, &[AXON, ON_HOST, SIDECAR, GROUP])?;
    until_reaches(subnet, Client::Prometheus, pod, &[AXON])?;
    until_reaches(subnet, Client::Internet, on_node, &[axon])?;
    until_reaches(subnet, Client::Server, ("127.0.0.1", &[ON_LOOPBACK]), &[ON_LOOPBACK])?;

    // A pod without the label, as earlier releases create it, keeps its traffic with and without the chart's policies.
    subnet.run(&["label", "pod", POD, "mycelium.network/policy-"])?;
    until_reaches(subnet, Client::OtherValidator, pod, &PORTS)?;
    until_reaches(subnet, Client::Prometheus, pod, &[AXON])?;
    subnet.run(&["delete", "networkpolicies", "--selector=app.kubernetes.io/managed-by!=mycelium"])?;
    until_reaches(subnet, Client::Internet, pod, &PORTS)?;
    until_reaches(subnet, Client::OtherValidator, pod, &PORTS)
}
