//! The environment never overrides a profile silently.

use crate::support::cli::command;
use crate::support::port::ReservedPort;
use crate::support::process::Process;

/// Variables and arguments, the exit code, and a part of the output. `OTTLA_BROKERS` is `{prod}`
/// unless a line sets it.
#[rustfmt::skip]
const STEPS: &[(&str, i32, &str)] = &[
    ("topic create a b c d", 0, ""),
    ("topic create a -b {test}", 0, ""),
    ("profile create test -b {test}", 0, ""),
    ("profile create prod", 0, "brokers from OTTLA_BROKERS"),
    ("profile create down -b {down}", 0, ""),
    ("profile create alias -b {alias}", 0, ""),
    ("OTTLA_PASSWORD=secret-1 profile create ann -b {test} --user ann", 0, "password from OTTLA_PASSWORD"),
    ("OTTLA_PROFILE=ann profile create copy -b {prod}", 0, "password from profile ann (OTTLA_PROFILE)"),
    ("OTTLA_PASSWORD=secret-2 profile show ann", 0, "OTTLA_PASSWORD"),
    ("profile show test --format json", 0, r#""brokers": "OTTLA_BROKERS""#),

    ("topic list --profile test", 0, "OTTLA_BROKERS={prod} overrides {test} from profile test"),
    ("OTTLA_PASSWORD=secret-2 profile create new --profile copy", 0, "OTTLA_PASSWORD overrides"),
    ("OTTLA_PASSWORD=secret-2 topic list --profile copy", 1, "password from OTTLA_PASSWORD"),
    ("OTTLA_BROKERS=127.0.0.1:x topic list", 2, "from OTTLA_BROKERS"),
    ("OTTLA_PROFILE=gone topic list", 2, "OTTLA_PROFILE: profile gone"),
    ("topic describe gone", 4, "{prod}: brokers from OTTLA_BROKERS"),

    ("topic delete a --profile test", 2, "which is another cluster"),
    ("topic delete a --command-config=test", 2, "which is another cluster"),
    ("topic add-partitions a --add 1 --profile test", 2, "which is another cluster"),
    ("topic delete a --profile ann", 2, "which may be another cluster"),
    ("topic delete a --profile down", 2, "which may be another cluster"),
    ("topic delete a --profile prod", 0, ""),
    ("topic delete b --profile alias", 0, ""),
    ("topic delete c --profile test -b {prod}", 0, ""),
    ("OTTLA_PROFILE=test topic delete d", 0, "overrides {test} from profile test (OTTLA_PROFILE)"),
    ("topic describe a -b {test}", 0, ""),
];

#[test]
fn sources_are_named_and_conflicting_clusters_are_refused() {
    let (prod, test) = (Process::start(&[]), Process::start(&[]));
    let home = tempfile::tempdir().unwrap();
    let down = ReservedPort::any();
    let expand = |text: &str| {
        text.replace("{prod}", &prod.address().to_string())
            .replace("{test}", &test.address().to_string())
            .replace("{down}", &down.address().to_string())
            .replace("{alias}", &format!("localhost:{}", prod.address().port()))
    };
    for (line, code, part) in STEPS {
        let line = expand(line);
        let (variables, words): (Vec<_>, Vec<_>) =
            line.split(' ').partition(|it| it.starts_with("OTTLA_"));
        let output = command(prod.address(), &words)
            .current_dir(home.path())
            .env("XDG_CONFIG_HOME", home.path())
            .env_remove("OTTLA_PASSWORD")
            .envs(variables.iter().filter_map(|it| it.split_once('=')))
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(*code), "{line}: {text}");
        assert!(
            text.contains(&expand(part)) && !text.contains("secret-"),
            "{line}: {text}"
        );
    }
}
