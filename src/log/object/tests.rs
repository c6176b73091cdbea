//! Tests of the object format.
