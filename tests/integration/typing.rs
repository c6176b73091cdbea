//! The command line as people type it: units, times, typos, other tools' spellings and profiles.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Output};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::cli::command;
use crate::support::process::lines;
use crate::support::server::Server;

/// A user with a broker and an empty home directory.
struct User {
    server: Server,
    home: TempDir,
}

/// A running command, which is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl User {
    /// Splits `line` at spaces. `~` stands for a space within an argument.
    fn command(&self, line: &str) -> Command {
        let words: Vec<String> = line.split(' ').map(|it| it.replace('~', " ")).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let mut command = command(self.server.address(), &words);
        command
            .current_dir(self.home.path())
            .env("XDG_CONFIG_HOME", self.home.path());
        command
    }

    fn run(&self, line: &str, input: &str) -> Output {
        let mut process = self.command(line).spawn().unwrap();
        // A command that rejects its input stops reading it.
        let _ = process.stdin.take().unwrap().write_all(input.as_bytes());
        process.wait_with_output().unwrap()
    }

    fn ok(&self, line: &str) -> String {
        stdout(self.run(line, ""))
    }

    fn fails(&self, line: &str, code: i32, message: &str) {
        assert_fails(&self.run(line, ""), code, message);
    }

    /// Produces the input, and returns what the command printed to stderr.
    fn produce(&self, line: &str, input: &str) -> String {
        let output = self.run(&format!("produce {line}"), input);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    fn sorted(&self, line: &str) -> Vec<String> {
        let mut lines: Vec<String> = self.ok(line).lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, message: &str) {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(message),
        "{output:?}"
    );
}

#[test]
fn commands_accept_what_people_type_and_explain_their_mistakes() {
    let user = User {
        server: Server::start_with(|config| config.groups.initial_rebalance_delay_ms = 0),
        home: tempfile::tempdir().unwrap(),
    };
    configs_take_units(&user);
    positions_take_times(&user);
    several_topics_are_consumed(&user);
    patterns_follow_new_and_deleted_topics(&user);
    records_are_found(&user);
    typos_get_suggestions(&user);
    other_tools_spellings_work(&user);
    a_file_is_one_record(&user);
    profiles_select_the_cluster(&user);
}

fn configs_take_units(user: &User) {
    user.ok("topic create units -c retention.ms=7d -c retention.bytes=1GiB");
    user.ok("topic alter units --set segment.ms=1.5h");
    let described = user.ok("topic describe units --format json");
    for number in ["604800000", "1073741824", "5400000"] {
        assert!(described.contains(number), "{described}");
    }
    user.ok("queue config work --set share.record.lock.duration.ms=45s");
    assert!(user.ok("queue config work").contains("45000"));
    user.ok("topic create weekly --retention 7d");
    assert!(
        user.ok("topic describe weekly --format json")
            .contains("604800000")
    );
    user.fails("topic alter units --set retention.bytes=1G", 1, "ambiguous");
    user.fails(
        "topic create x -c retention.ms=999999999999999d",
        1,
        "too large",
    );
}

fn positions_take_times(user: &User) {
    // 2020-01-31 at 12:00 and 14:00 UTC.
    let old =
        r#"{"value":"noon","timestamp":1580472000000} {"value":"two","timestamp":1580479200000}"#;
    user.ok("topic create times -p 1");
    user.produce("times --json", old);
    user.produce("times", "now\n");

    assert_eq!(user.ok("consume times -e -o -1h"), "now\n");
    assert_eq!(user.ok("consume times -e -o -2"), "two\nnow\n");
    let in_utc = user.run("consume times -e -o 2020-01-31~13:00", "");
    assert_fails(&in_utc, 0, "as UTC");
    assert_eq!(stdout(in_utc), "two\nnow\n");
    let with_offset = user.run("consume times -e -o 2020-01-31T13:00:00+01:00", "");
    assert!(with_offset.stderr.is_empty(), "{with_offset:?}");
    assert_eq!(stdout(with_offset), "noon\ntwo\nnow\n");

    user.ok("group seek clock --topic times --to -1h --apply");
    assert_eq!(user.ok("consume times -e -g clock"), "now\n");
    user.ok("topic trim times --before 2020-01-31~13:00");
    assert_eq!(user.ok("consume times -e"), "two\nnow\n");
}

fn several_topics_are_consumed(user: &User) {
    user.ok("topic create orders payments -p 2");
    user.produce("orders -p 1", "o1\n");
    user.produce("payments -p 0", "p1\n");
    let both = ["orders\to1", "payments\tp1"];
    assert_eq!(user.sorted("consume orders payments -e"), both);
    assert_eq!(user.sorted("consume ord.*|pay.* --regex -e"), both);
    assert_eq!(user.sorted("consume orders:0 payments:0 -e"), both[1..]);

    assert_eq!(user.sorted("consume orders payments -e -g billing"), both);
    user.produce("payments -p 1", "p2\n");
    assert_eq!(
        user.sorted("consume --include ord.*|pay.* -e -g billing"),
        ["payments\tp2"]
    );

    user.fails("consume --regex ord -e", 4, "no topic matches");
    user.fails("consume --regex *", 2, "invalid pattern");
    user.fails("consume ord*", 2, "pass --regex");
    user.fails("consume orders payments --queue work", 2, "one topic");
}

fn patterns_follow_new_and_deleted_topics(user: &User) {
    user.produce("live-1", "first\n");
    let mut consumers = ["consume -r live-.*", "consume -r live-.* -g live"].map(|line| {
        let mut process = Running(user.command(line).spawn().unwrap());
        (lines(process.0.stdout.take().unwrap()), process)
    });
    let mut expect = |line: &str| {
        for (printed, _) in &mut consumers {
            let next = printed.recv_timeout(Duration::from_secs(120)).unwrap();
            assert_eq!(next.trim_end(), line);
        }
    };
    expect("live-1\tfirst");
    user.ok("topic delete live-1");
    user.produce("live-2", "second\n");
    expect("live-2\tsecond");
}

fn records_are_found(user: &User) {
    user.ok("topic create sales -p 1");
    let sales =
        "s-1:{\"total\":5}\ns-12:{\"total\":200,\"item\":\"Tea\"}\ns-2:{\"total\":300}\ns-3:text\n";
    user.produce("sales -K : --header source=web", sales);
    for (flags, keys) in [
        ("-e --match-key s-1", "s-1,"),
        ("-e --grep S-1", "s-1,s-12,"),
        ("-e --grep tea", "s-12,"),
        ("-e --grep web", ""),
        ("-e --filter total>100", "s-12,s-2,"),
        ("-e --filter total>100 --grep s-1", "s-12,"),
        ("-n 2 --filter total>100", "s-12,s-2,"),
    ] {
        assert_eq!(
            user.ok(&format!("consume sales -f %k, {flags}")),
            keys,
            "{flags}"
        );
    }

    user.fails(
        "consume sales -e --filter totl>1",
        0,
        "no record had the field totl",
    );
    user.fails("consume sales -e --filter total", 2, "--grep");
    user.fails("consume sales -e --grep tea -g g", 2, "would lose");
    user.fails(
        "consume sales -e --match-key s-1 --queue q",
        2,
        "would lose",
    );
    user.fails("consume sales -e --key s-1", 2, "--match-key");
}

fn typos_get_suggestions(user: &User) {
    for line in [
        "consume ordrs:0",
        "topic describe ordrs",
        "topic rm ordrs",
        "topic trim ordrs --before 0",
    ] {
        user.fails(line, 4, "did you mean `orders`?");
    }
    user.fails(
        "topic alter units ordrs --set retention.ms=1d",
        1,
        "did you mean `orders`?",
    );
    user.fails("topic delete live-2 ordrs", 1, "did you mean `orders`?");
    user.fails("group delete clock biling", 1, "did you mean `billing`?");
    user.fails("group describe biling", 4, "did you mean `billing`?");
    user.fails(
        "group reset biling --to start",
        2,
        "did you mean `billing`?",
    );
    user.fails(
        "topic create x -c retension.ms=1d",
        1,
        "did you mean `retention.ms`?",
    );
    user.fails(
        "queue config work --set ordering=key",
        1,
        "did you mean `share.ordering`?",
    );

    assert_eq!(
        user.produce("greetings", "hi\n"),
        "ottla: created topic greetings, which did not exist\n"
    );
    assert_eq!(user.produce("greetings", "hi\n"), "");
    assert!(
        user.produce("greetngs", "hi\n")
            .contains("did you mean `greetings`?")
    );
}

fn other_tools_spellings_work(user: &User) {
    let server = format!("--bootstrap-server {}", user.server.address());
    user.ok(&format!(
        "topics {server} --create --topic kafka --partitions 1"
    ));
    stdout(user.run("topic produce --topic kafka", "a\nb\n"));
    assert_eq!(
        user.ok("topic consume --topic kafka --from-beginning --max-messages 1"),
        "a\n"
    );
    user.ok("groups --reset-offsets --group k --topic kafka --to-offset 1 --execute");
    assert_eq!(user.ok("consume --topic kafka --group k -e"), "b\n");
    assert!(user.ok("topics ls").contains("kafka"));

    assert_eq!(user.ok("version"), user.ok("--version"));
    assert!(
        user.ok("cluster health --exit-when-healthy")
            .contains("(and 1 internal)")
    );
    let info: Value = serde_json::from_str(&user.ok("cluster info --format json")).unwrap();
    assert_eq!(info["brokers"][0]["port"], user.server.address().port());
}

fn a_file_is_one_record(user: &User) {
    let (text, large) = ("one\r\ntwo\n", "x".repeat(2000));
    std::fs::write(user.home.path().join("small"), text).unwrap();
    std::fs::write(user.home.path().join("large"), &large).unwrap();
    user.ok("topic create files -p 1 -c max.message.bytes=1KiB");

    user.fails(
        "produce files --file small --file large",
        1,
        "2000 bytes exceed the limit of 1024 bytes",
    );
    assert_fails(
        &user.run("produce files --file -", &large),
        1,
        "max.message.bytes",
    );
    user.fails("produce files --file missing", 2, "--file missing");
    user.produce("files --file small --file - --key k", "piped\n\n");
    user.produce("files --file large --compression zstd", "");
    assert_eq!(
        user.ok("consume files -e -f %k=%v|"),
        format!("k={text}|k=piped\n\n|={large}|")
    );
}

fn profiles_select_the_cluster(user: &User) {
    let run = |line: &str| {
        user.command(line)
            .env_remove("OTTLA_BROKERS")
            .output()
            .unwrap()
    };
    // The port is reserved, but nothing listens on it.
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket
        .bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into())
        .unwrap();
    let down = socket.local_addr().unwrap().as_socket().unwrap();
    user.fails(
        &format!("topic list -b {down}"),
        3,
        "`ottla serve`, or specify one with --brokers",
    );

    std::fs::write(user.home.path().join("password"), "hunter2\n").unwrap();
    user.ok("profile create local");
    user.ok(&format!(
        "profile create prod -b {down} --user ann --password-file password --use"
    ));
    user.fails("profile create prod", 1, "--force");
    user.fails("profile create ../escaped", 2, "letters, digits");
    let file = user.home.path().join("ottla/profiles/prod.properties");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    for line in [
        "profile list",
        "profile show",
        "profile show prod --format json",
    ] {
        let shown = user.ok(line);
        assert!(
            shown.contains("ann") && !shown.contains("hunter2"),
            "{shown}"
        );
    }

    assert_fails(&run("topic list"), 3, "the current profile is prod");
    assert_fails(
        &run("topic list --profile locl"),
        2,
        "did you mean `local`?",
    );
    assert!(stdout(run("topic list --profile local")).contains("orders"));
    // This broker would reject the current profile's credentials.
    assert!(user.ok("topic list").contains("orders"));
    let with_variable = |line: &str| {
        let mut command = user.command(line);
        command
            .env_remove("OTTLA_BROKERS")
            .env("OTTLA_PROFILE", "local")
            .output()
            .unwrap()
    };
    assert!(stdout(with_variable("topic list")).contains("orders"));
    assert_fails(
        &with_variable("topic list --profile prod"),
        3,
        &down.to_string(),
    );

    user.ok("profile use local");
    assert!(stdout(run("topic list")).contains("orders"));
    user.ok("profile rm local");
    user.fails("profile show", 4, "no current profile");
}
