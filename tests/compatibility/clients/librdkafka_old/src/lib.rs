//! librdkafka 1.9.2 against one broker: driven by lines of JSON (see remote.py), or a member of a group (groups.py).

pub mod administration;
pub mod calls;
pub mod data;
pub mod member;

/// The result of a call. The program only passes errors on, as text.
pub type Outcome<T> = Result<T, Box<dyn std::error::Error>>;
