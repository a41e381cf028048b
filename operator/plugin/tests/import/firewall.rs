//! Tests the ports of apps on a server with ufw.

use super::Project;

const MINER: [&str; 2] = ["pm2 start miner.py -- --netuid 7 --axon.port 8099", "--image=subnet"];

/// Returns a project on a server with ufw. The rules have the form in which ufw 0.36 saves them.
fn server(default: &str, rules: &[&str]) -> Project {
    let rules: Vec<String> = rules.iter().map(|rule| format!("### tuple ### {rule}\n")).collect();
    Project::new(&[
        ("etc/ufw/ufw.conf", "ENABLED=yes\n"),
        ("etc/default/ufw", &format!("DEFAULT_INPUT_POLICY=\"{default}\"\n")),
        ("etc/ufw/user.rules", &rules.concat()),
    ])
}

#[test]
fn a_port_that_ufw_restricts_is_only_opened_on_request() {
    let open = "allow any 8099 0.0.0.0/0 any 0.0.0.0/0 in";
    for (default, rules) in [
        ("DROP", &[][..]),
        ("DROP", &["allow tcp 8099 0.0.0.0/0 any 192.0.2.0/24 in"]),
        ("DROP", &["allow tcp 8099 0.0.0.0/0 any 0.0.0.0/0 in_wg0"]),
        ("DROP", &["allow udp 8099 0.0.0.0/0 any 0.0.0.0/0 in"]),
        ("DROP", &["allow tcp 8099 0.0.0.0/0 any 0.0.0.0/0 out"]),
        ("DROP", &["route:allow tcp 8099 0.0.0.0/0 any 0.0.0.0/0 in"]),
        ("DROP", &["limit tcp 8099 0.0.0.0/0 any 0.0.0.0/0 in"]),
        ("ACCEPT", &["deny any any 0.0.0.0/0 any 192.0.2.7 in", open]),
    ] {
        let project = server(default, rules);
        let (output, notes) = project.run(&MINER, "");
        assert!(output.is_none() && notes.contains("ufw restricts port 8099/tcp"), "{rules:?}: {notes}");
        project.import(&[MINER[0], MINER[1], "--accept=no-ufw"]);
        project.import(&[MINER[0], MINER[1], "--close-port=8099"]);
    }
}

#[test]
fn a_port_that_ufw_does_not_restrict_needs_no_flag() {
    for (default, rules) in [
        ("ACCEPT", &["deny tcp 22 0.0.0.0/0 any 0.0.0.0/0 in"][..]),
        ("DROP", &["allow any any 0.0.0.0/0 any 10.42.0.0/15 in", "allow any 8099 0.0.0.0/0 any 0.0.0.0/0 in"]),
        ("DROP", &["allow_log tcp 80,8000:8100 0.0.0.0/0 any 0.0.0.0/0 in comment=61786f6e"]),
        ("DROP", &["allow tcp 8099 0.0.0.0/0 any 0.0.0.0/0 Axon - in"]),
    ] {
        assert_eq!(server(default, rules).import(&MINER).spec()["axon"]["exposure"], "HostPort", "{rules:?}");
    }
    server("DROP", &[]).write("etc/ufw/ufw.conf", "ENABLED=no\n").import(&MINER);

    // Docker's ports bypass ufw too.
    let compose = "services:\n  miner:\n    image: subnet\n    ports: ['8099:8099']\n";
    server("DROP", &[]).write("compose.yaml", compose).import(&["compose.yaml", "--netuid=7"]);
}

#[test]
fn unreadable_rules_count_as_a_restriction() {
    let (output, notes) = Project::new(&[("etc/ufw/ufw.conf", "ENABLED=yes\n")]).run(&MINER, "");
    assert!(output.is_none() && notes.contains("sudo ufw status"), "{notes}");
}
