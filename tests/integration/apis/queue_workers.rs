//! Tests that `consume --queue` and `queue work` use up no record that they did not pass on.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use crate::apis::share_kit::*;
use crate::apis::txn_commands::{run, words};
use crate::support::cli::{command, ottla};

#[test]
fn a_format_that_prints_nothing_of_the_record_consumes_nothing() {
    let (server, mut admin) = start("");
    admin.write("a");
    for mode in ["--queue workers", "--group readers"] {
        let line = |format| format!("consume jobs -e {mode} --format={format}");
        for format in ["csv", "", r"{value}\n", "%%v"] {
            let output = ottla(server.address(), &words(&line(format)), b"");
            assert_eq!(output.status.code(), Some(2), "{output:?}");
        }
        assert_eq!(run(&server, &line("%o"), ""), "0");
    }
    assert_eq!(run(&server, "consume jobs -e --format .", ""), ".");
}

#[test]
fn consume_accepts_only_what_was_read_from_its_pipe() {
    let (server, mut admin) = start(LONG_BACKOFF);
    admin.write("a b c d e");
    let line = words("consume jobs --queue workers --format %o");
    let mut consumer = command(server.address(), &line).spawn().unwrap();
    let mut stdout = consumer.stdout.take().unwrap();
    for _ in 0..2 {
        assert_eq!(stdout.read(&mut [0; 100]).unwrap(), 1);
    }
    drop(stdout);

    assert!(consumer.wait().unwrap().success());
    Worker::join(server.address(), GROUP, "one").expect(&attempt(1, 2..5));
}

#[test]
fn a_command_that_cannot_start_uses_up_no_delivery() {
    let (server, mut admin) = start("");
    admin.write("a");
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("job");
    std::fs::write(&script, "#!/no/such/interpreter\n").unwrap();
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();

    let line = format!("queue work workers --topic jobs -- {}", script.display());
    let output = ottla(server.address(), &words(&line), b"");
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    Worker::join(server.address(), GROUP, "one").expect(&[(0, 1)]);
}
