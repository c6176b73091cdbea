//! Receiving and acknowledging the records of a share group.

mod receipt;
mod receive;
mod settle;

pub(crate) use receive::receive;
pub(crate) use settle::settle;
