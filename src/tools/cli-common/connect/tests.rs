//! Tests of the value parsers and exit codes.

use std::io;

use super::*;

#[test]
fn a_topic_config_tolerates_whitespace_quotes_and_brackets() {
    let clean = |key: &str, value: &str| Ok((key.to_owned(), value.to_owned()));
    assert_eq!(
        config("retention.ms = 1000 "),
        clean("retention.ms", "1000")
    );
    assert_eq!(
        config(r#"cleanup.policy="delete""#),
        clean("cleanup.policy", "delete")
    );
    assert_eq!(
        config("cleanup.policy=[compact,delete]"),
        clean("cleanup.policy", "compact,delete")
    );
    assert_eq!(config("retention.ms="), clean("retention.ms", ""));
    assert!(config("retention.ms").is_err());
}

#[test]
fn only_a_stream_ends_successfully_with_a_broken_pipe() {
    let closed = Failure::stdout(io::Error::from(io::ErrorKind::BrokenPipe));
    assert_eq!(closed.exit(), Exit::Done);
    let lost = Failure::lost_product(io::ErrorKind::BrokenPipe.into());
    assert_eq!(lost.exit(), Exit::Failed);
    assert_eq!(Failure::Usage(String::new()).exit(), Exit::Usage);
}

#[test]
fn a_duration_in_seconds_must_be_positive_and_within_the_limit() {
    assert_eq!(seconds("0.5").unwrap(), Duration::from_millis(500));
    assert_eq!(seconds("3s").unwrap(), Duration::from_secs(3));
    assert_eq!(seconds("2m").unwrap(), Duration::from_secs(120));
    assert!(
        seconds("0").is_err()
            && seconds("-1").is_err()
            && seconds("1e9").is_err()
            && seconds("x").is_err()
    );
}
