use std::time::Duration;

use super::*;
use crate::transport::proto::AppendReply;

fn connected_pair() -> (Connection, Connection) {
    let connection = |stream| {
        let (reader, writer) = tokio::io::split(stream);
        Connection {
            reader: Box::new(reader),
            writer: Box::new(writer),
            peer: "127.0.0.1:1".parse().unwrap(),
            probe: None,
        }
    };
    let (one, other) = tokio::io::duplex(1 << 16);
    (connection(one), connection(other))
}

async fn handshake(
    cluster: &str,
) -> (
    io::Result<(FramedConnection, BrokerId)>,
    io::Result<FramedConnection>,
) {
    let (leader, follower) = connected_pair();
    let accept = async {
        let (follower, is_framed) = is_framed(follower).await?;
        assert!(is_framed);
        let check = |cluster: &[u8]| match cluster {
            b"ours" => Ok(BrokerId(7)),
            _ => Err("another cluster".to_owned()),
        };
        FramedConnection::accept(follower, check).await
    };
    tokio::join!(FramedConnection::open(leader, cluster.as_bytes()), accept)
}

async fn run_until_failure(connection: FramedConnection) -> io::Error {
    let (reading, writing) = connection.run(Arc::default(), drop::<AppendReply>);
    tokio::select! {
        biased;
        error = writing => error,
        error = reading => error,
    }
}

#[tokio::test(start_paused = true)]
async fn the_handshake_identifies_the_follower_or_gives_its_reason_for_rejecting_the_stream() {
    assert_eq!(handshake("ours").await.0.unwrap().1, BrokerId(7));
    let (leader, follower) = handshake("theirs").await;
    assert_eq!(leader.err().unwrap().to_string(), "another cluster");
    assert!(follower.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_is_wrong_too_large_or_incomplete_fails() {
    for (sent, kind) in [
        (&b"OPTIONS / HTTP/1.1"[..], io::ErrorKind::InvalidData),
        (b"OTTLA-A1\x00\x01\x00\x00", io::ErrorKind::InvalidData),
        (b"OTTLA-A1\x00", io::ErrorKind::TimedOut),
    ] {
        let (mut leader, follower) = connected_pair();
        leader.writer.write_all(sent).await.unwrap();
        let accepted = FramedConnection::accept(follower, |_| Ok(BrokerId(7))).await;
        assert_eq!(accepted.err().unwrap().kind(), kind);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_stream_stays_open_until_the_peer_falls_silent() {
    let (leader, follower) = handshake("ours").await;
    let mut leader = Box::pin(run_until_failure(leader.unwrap().0));
    let mut follower = Box::pin(run_until_failure(follower.unwrap()));
    let both = futures::future::select(&mut leader, &mut follower);
    assert!(timeout(Duration::from_millis(60_500), both).await.is_err());

    // The follower is no longer polled, but its socket stays open.
    let silent_since = Instant::now();
    assert_eq!(leader.await.kind(), io::ErrorKind::TimedOut);
    assert!(silent_since.elapsed() <= KEEP_ALIVE * (SILENT_INTERVALS_MAX + 1));
}
