//! Hostile or broken peers: junk, truncated, oversized and slow frames, malformed batches,
//! thousands of connections.
//!
//! Each test runs the real binary in a process of its own, with an honest client beside the peers.
//! That client must be served all the time, and its acknowledged records must be there at the end.
//! Tests assert what a peer sees (a closed connection, or Kafka's error code), that memory stays
//! within `[limits]`, and that the log names the peer and the reason.

mod batches;
mod connections;
mod frames;
mod kit;
mod memory;
