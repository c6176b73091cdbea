//! Tests of the connection flags, the value parsers and table output.

use super::*;

#[test]
fn an_address_without_a_port_defaults_to_9092() {
    assert_eq!(address("kafka-1").unwrap(), "kafka-1:9092");
    assert_eq!(address("127.0.0.1:19092").unwrap(), "127.0.0.1:19092");
    assert_eq!(address("::1").unwrap(), "[::1]:9092");
    assert_eq!(address("[::1]").unwrap(), "[::1]:9092");
    assert_eq!(address("[::1]:1").unwrap(), "[::1]:1");
    assert!(address("host:port").is_err());
    assert!(address("").is_err());
}

#[test]
fn broker_lists_are_accepted_in_the_formats_of_other_clients() {
    let clean = brokers("a:1,b:9092").unwrap();
    for typed in [
        "a:1, b",
        "PLAINTEXT://a:1,PLAINTEXT://b:9092",
        r#""a:1","b""#,
        "a:1;b:9092,",
        "a:1 b\r",
    ] {
        assert_eq!(brokers(typed).unwrap(), clean, "{typed:?}");
    }
    assert_eq!(
        brokers("sasl_ssl://b").unwrap().0,
        [("b:9092".to_owned(), Some(Protocol::SaslSsl))]
    );
    assert!(
        brokers("a:1,https://b:2")
            .unwrap_err()
            .starts_with("https://b:2: https:// implies TLS")
    );
    assert!(brokers("a:1,b:x").unwrap_err().starts_with("b:x: the port"));
    assert!(brokers(" ").is_err());
}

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
fn table_columns_fit_their_cells_without_trailing_spaces() {
    let rows = [
        ["a".to_owned(), "1".to_owned()],
        ["längst".to_owned(), String::new()],
    ];
    assert_eq!(
        table(["NAME", "N"], &rows),
        "NAME    N\na       1\nlängst\n"
    );
}

#[test]
fn control_characters_in_table_cells_are_escaped() {
    assert_eq!(
        table(["ID"], &[["x\x1b[2K\ny\u{9b}".to_owned()]]),
        "ID\nx\\u{1b}[2K\\ny\\u{9b}\n"
    );
}

#[test]
fn a_broken_pipe_on_stdout_exits_successfully() {
    let closed = Failure::stdout(io::Error::from(io::ErrorKind::BrokenPipe));
    assert_eq!(closed.exit(), Exit::Done);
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
