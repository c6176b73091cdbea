//! What each API answers: one broker in this process, asked over a socket by our own codec.

#![allow(clippy::unwrap_used, reason = "what fails here fails the test")]

mod compaction;
mod configs;
mod consumer_groups;
mod fetch;
mod full_disk;
mod group_commands;
mod group_metrics;
mod groups;
mod kit;
mod levels;
mod offsets;
mod power_cut;
mod produce_consume;
mod producers;
mod reconcile_cost;
mod released;
mod repair;
mod security_commands;
mod serve;
mod settings;
mod stop;
#[path = "../support/mod.rs"]
mod support;
mod topics;
mod transactions;
mod transactions_kit;
mod transactions_restarts;
mod transactions_zombies;
mod txn_commands;
mod versions;
