//! `ottla` commands against a broker.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

/// Builds a command for this broker with piped standard streams.
pub fn command(broker: SocketAddr, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command
        .args(arguments)
        .env("OTTLA_BROKERS", broker.to_string())
        // The profiles of whoever runs the tests must have no effect.
        .env("XDG_CONFIG_HOME", "/nonexistent")
        .env_remove("OTTLA_PROFILE");
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs a command to its end.
pub fn ottla(broker: SocketAddr, arguments: &[&str], input: &[u8]) -> Output {
    let mut process = command(broker, arguments).spawn().unwrap();
    process.stdin.take().unwrap().write_all(input).unwrap();
    process.wait_with_output().unwrap()
}

/// The output of a command that must succeed.
pub fn output_text(broker: SocketAddr, arguments: &[&str], input: &[u8]) -> String {
    let output = ottla(broker, arguments, input);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
