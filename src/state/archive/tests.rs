//! Tests of the manifest and its commands.
