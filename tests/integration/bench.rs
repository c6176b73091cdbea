//! `ottla bench latency --end-to-end`, which derives each record's send time from its offset.

use serde_json::Value;

use crate::support::cli;
use crate::support::process::Process;

fn end_to_end(options: &str) -> Vec<&str> {
    let command = "bench latency --end-to-end --topic t --partitions 1 --warmup 0 --format json";
    command.split(' ').chain(options.split(' ')).collect()
}

#[test]
fn end_to_end_latency_uses_one_connection_per_partition() {
    let broker = Process::start(&[]);
    let arguments = end_to_end("--connections 4 --rate 100 --seconds 1");
    let output = cli::output_text(broker.address(), &arguments, b"");
    let result: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(result["settings"]["connections"], 1);
    assert!(result["latency_ms"]["p50"].as_f64() > Some(0.0), "{result}");
}

#[test]
fn end_to_end_latency_fails_if_another_client_writes() {
    let broker = Process::start(&[]);
    cli::output_text(broker.address(), &["topic", "create", "t"], b"");
    let arguments = end_to_end("--rate 1 --seconds 60");
    let mut bench = cli::command(broker.address(), &arguments).spawn().unwrap();
    while bench.try_wait().unwrap().is_none() {
        cli::ottla(
            broker.address(),
            &["produce", "t", "--partition", "0"],
            &b"x\n".repeat(100),
        );
    }
    let output = bench.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("another client writes"), "{error}");
}
