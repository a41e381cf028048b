# One pull request a month for each kind of dependency, and only for versions that are a week old.
# The other requirement files and the clients of the conformance tests pin old versions on purpose.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/*]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      actions: { patterns: ["*"] }
  - package-ecosystem: cargo
    directory: /
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      crates: { update-types: [minor, patch] }
  - package-ecosystem: pip
    directories: [/python, /.ci]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      python: { patterns: ["*"] }
