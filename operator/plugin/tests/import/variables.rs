//! Tests `.env` files and `${NAME}` interpolation. Unless a test says otherwise, the expected values match
//! `docker compose config`.

use crate::Project;

#[test]
fn env_file_follows_the_rules_of_compose() {
    let lines = [
        ("A=plain", "plain"),
        ("export B = spaced  ", "spaced"),
        ("C=value # comment", "value"),
        ("D=a#b", "a#b"),
        (r#"E="a # \"b\"\n\t\\ \$A $A" # comment"#, "a # \"b\"\n\t\\ $A plain"),
        (r"F='$A \n it\'s'", r"$A \n it's"),
        ("G=\"two\nlines\"", "two\nlines"),
        ("H: yaml", "yaml"),
        ("I=${A}-${UNSET:-x}-$$A", "plain-x-$A"),
        ("J=$OWN", "file"),
        ("K=a=b'c\"", "a=b'c\""),
    ];
    let project = Project::validator("env_file: [first.env, app.env]\nenvironment: { OWN: environment, FLAG: True }");
    project.write("first.env", "A=first\nOWN=file").write("app.env", lines.map(|(line, _)| line).join("\n"));
    let imported = project.compose();
    for (name, (line, value)) in ('A'..).zip(lines) {
        assert_eq!(imported.secret("validator", &name.to_string()).unwrap(), value, "{line}");
    }
    assert_eq!(imported.variable("validator", "OWN").unwrap(), "environment");
    assert_eq!(imported.variable("validator", "FLAG").unwrap(), "true");
}

#[test]
fn interpolation_follows_the_rules_of_compose() {
    for (template, value) in [
        ("$SET/${SET}x", "hidden/hiddenx"),
        ("${EMPTY:-a}${EMPTY-b}${UNSET-c}", "ac"),
        ("${SET:+a}${EMPTY:+b}${EMPTY+c}${UNSET+d}", "ac"),
        ("${UNSET:-${ALSO:-${SET}}}", "hidden"),
        ("${EMPTY?}${SET:?no}", "hidden"),
        ("$$SET $(SET) $ $1 5$", "$SET $(SET) $ $1 5$"),
        ("$$${SET}", "$hidden"),
    ] {
        let project = Project::validator(&format!("environment: {{ V: '{template}' }}\ncommand: ['{template}']"));
        let imported = project.write(".env", "SET=hidden\nEMPTY=").compose();
        assert_eq!(imported.variable("validator", "V").unwrap(), value);
        assert_eq!(imported.command("validator"), [value]);
    }
}

#[test]
fn command_is_split_after_interpolation() {
    let project = Project::validator("command: run ${FLAGS} \"${FLAGS}\" '' a\\ b\\n");
    let imported = project.write(".env", "FLAGS=--key hidden").compose();
    assert_eq!(imported.command("validator"), ["run", "--key", "hidden", "--key hidden", "", "a b\n"]);
}

#[test]
fn shell_variables_are_used_only_on_request() {
    let project = Project::validator("environment: [OF_SHELL, 'V=${OF_SHELL:-default}']\nenv_file: app.env");
    let imported =
        project.write("app.env", "OF_SHELL\nW=${OF_SHELL-}").import(&["compose.yaml", "--netuid=7", "--drop=OF_SHELL"]);
    assert!(!format!("{imported:?}").contains("hidden"));
    let imported = project.import(&["compose.yaml", "--netuid=7", "--env=OF_SHELL"]);
    for name in ["OF_SHELL", "V", "W"] {
        assert_eq!(imported.secret("validator", name).unwrap(), "hidden-shell");
    }
}

#[test]
fn python_path_is_visible_to_the_operator() {
    for (file, flag, value) in
        [("PYTHONPATH=/a", "-v", "/a"), ("", "--python-path", ""), ("", "--python-path=/b", "/b")]
    {
        let imported =
            Project::validator("env_file: .env").write(".env", file).import(&["compose.yaml", "--netuid=7", flag]);
        assert_eq!(imported.container("validator")["env"][0]["value"], value);
    }
}

#[test]
fn other_values_get_another_secret() {
    let project = Project::validator("env_file: .env");
    let name = |value: &str| project.write(".env", value).compose().container("validator")["envFrom"].clone();
    assert_eq!(name("A=1"), name("A='1'"));
    assert_ne!(name("A=1"), name("A=2"));
}
