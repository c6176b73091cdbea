//! Checks that the generated inter-broker protocol code is up to date. The code is committed so
//! that a build needs no generator. After changing the `.proto` files, regenerate it with
//! `OTTLA_WRITE_PROTO=1 cargo test --test integration proto::`.

use std::fs;
use std::path::Path;

#[test]
fn the_generated_code_matches_the_proto_files() {
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let files = protox::compile([proto.join("ottla/broker/v1/broker.proto")], [&proto])
        .expect("the protocol is valid");
    let mut prost = tonic_prost_build::Config::new();
    // Records are slices of the buffer that they came in.
    prost.bytes(["."]);
    // Frames are moved often, and few have these fields.
    prost.boxed(".ottla.broker.v1.AppendFrame.stream");
    prost.boxed(".ottla.broker.v1.AppendFrame.evidence");
    let out = tempfile::tempdir().expect("a directory");
    let generator = tonic_prost_build::configure()
        .build_transport(false)
        .out_dir(out.path());
    generator
        .compile_fds_with_config(files, prost)
        .expect("code is generated");
    let name = "ottla.broker.v1.rs";
    let generated = fs::read_to_string(out.path().join(name)).expect("the package's file");
    let committed = proto.join(name);
    if std::env::var_os("OTTLA_WRITE_PROTO").is_some() {
        fs::write(&committed, &generated).expect("written");
    }
    let is_current = fs::read_to_string(&committed).is_ok_and(|committed| committed == generated);
    assert!(
        is_current,
        "run `OTTLA_WRITE_PROTO=1 cargo test --test integration proto::`"
    );
}
