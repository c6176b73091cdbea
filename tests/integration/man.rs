//! `ottla man`: the pages that the real binary writes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use clap::CommandFactory;

fn man(dir: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_ottla"))
        .arg("man")
        .arg("--dir")
        .arg(dir)
        .output()
        .expect("the binary runs")
}

/// Each command that `--help` shows, with the name of its page.
fn shown(command: &clap::Command, name: &str) -> Vec<(String, clap::Command)> {
    let inner = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set());
    let below = inner.flat_map(|inner| shown(inner, &format!("{name}-{}", inner.get_name())));
    below
        .chain([(format!("{name}.1"), command.clone())])
        .collect()
}

/// The page without the escapes of roff.
fn read(file: &Path) -> String {
    let page = fs::read_to_string(file).expect("the page is there");
    page.replace("\\-", "-")
        .replace("\\*(Aq", "'")
        .replace("\\\\", "\\")
}

#[test]
fn each_command_has_a_page_with_its_flags_and_examples() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("share/man1");
    assert!(man(&dir).status.success());
    let commands = shown(&ottla_cli::Cli::command(), "ottla");
    let written = fs::read_dir(&dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(
        written.collect::<BTreeSet<_>>(),
        commands.iter().map(|(name, _)| name.clone()).collect()
    );

    for (name, command) in &commands {
        let page = read(&dir.join(name));
        for long in command
            .get_arguments()
            .filter(|flag| !flag.is_hide_set())
            .filter_map(clap::Arg::get_long)
        {
            assert!(page.contains(&format!("--{long}")), "{name} lacks --{long}");
        }
        let unfilled = page
            .split("\n.nf\n")
            .skip(1)
            .filter_map(|rest| rest.split("\n.fi\n").next());
        let unfilled: Vec<&str> = unfilled.flat_map(str::lines).collect();
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        for example in help.lines().filter_map(|line| line.strip_prefix("  ")) {
            assert!(
                unfilled.contains(&example),
                "{name}: `{example}` is not a line of its own"
            );
        }
    }
    let page = read(&dir.join("ottla-topic-create.1"));
    for part in [
        ".SH EXAMPLES\n.nf\nottla topic create",
        "OTTLA_BROKERS",
        "\\fBottla-topic\\fR(1)",
    ] {
        assert!(page.contains(part), "no {part} in {page}");
    }
}

#[test]
fn an_unusable_output_directory_is_named_in_the_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = man(file.path());
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(file.path().to_str().unwrap()),
        "{output:?}"
    );
}
