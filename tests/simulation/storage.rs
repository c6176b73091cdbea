//! Simulates three brokers with an object store: tiered storage, backups and restores.
//!
//! `random` generates faults and a workload from the seed, `restore` starts a new cluster from what
//! such a run has stored, `directed` has scripted runs, and `bugs` plants bugs. In all of them,
//! `clients` compares every response with `model`, and `monitor` checks every change to the store.

mod bugs;
mod clients;
mod damage;
mod directed;
mod forks;
mod gate;
mod model;
mod monitor;
mod operator;
mod random;
mod recovery;
mod restore;
mod restore_requests;
mod workload;
mod world;
