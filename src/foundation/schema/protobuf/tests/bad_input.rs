//! Schemas that are deep, large or corrupt. Tests run on 2 MiB stacks, like the broker's threads.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;

use super::support::{PROTO2, assert_refused, assert_stable, parse, parse_with};
use crate::common::{Budget, Strictness};
use crate::protobuf::limits::{FILE_TOKENS_MAX, NESTING_MAX, OPTION_DEPTH_MAX};
use crate::protobuf::wire::put_bytes;

/// Is like `PROTO2` but needs no import, which makes it quick to link.
static SOURCE: LazyLock<String> = LazyLock::new(|| {
    let options = "message FieldOptions { extensions 1000 to max; } \
        message MessageOptions { extensions 1000 to max; }";
    PROTO2
        .replace("import \"google/protobuf/descriptor.proto\";", options)
        .replace("shop", "google.protobuf")
});
static DESCRIPTOR: LazyLock<Vec<u8>> =
    LazyLock::new(|| STANDARD.decode(parse(&SOURCE).serialized()).unwrap());

fn nested(open: &str, inner: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), "}".repeat(depth))
}

#[test]
fn the_deepest_schema_fits_the_stack() {
    let value = nested("{ next ", "{}", OPTION_DEPTH_MAX - 1);
    let groups = nested(
        "optional group G = 1 {",
        &format!("option (deep) = {value};"),
        NESTING_MAX - 1,
    );
    let schema = parse(&format!(
        "import 'google/protobuf/descriptor.proto'; message M {{ {groups} }} \
         message N {{ optional N next = 1; }} extend google.protobuf.MessageOptions {{ optional N deep = 1000; }}"
    ));
    assert_eq!(
        parse(&schema.serialized()).normalized(),
        schema.normalized()
    );
}

#[test]
fn deeper_schemas_are_refused() {
    assert_refused(&nested("message M {", "", 50_000), "nested more than 31");
    assert_refused(
        &format!("option a = {};", nested("{ a ", "{}", 50_000)),
        "nested more than 32",
    );
    assert_refused(
        &format!("option {}a = 1;", "(a).".repeat(50_000)),
        "nested more than 32",
    );
    assert_refused(
        &format!("option a = {}", "[".repeat(50_000)),
        "expected a value",
    );

    let wrap = |number: u32, inner: Vec<u8>| {
        let mut out = Vec::new();
        put_bytes(&mut out, number, inner);
        out
    };
    let message = (0..2000).fold(Vec::new(), |inner, _| wrap(3, inner));
    assert_refused(&STANDARD.encode(wrap(4, message)), "nested more than 31");
    assert_refused(
        &STANDARD.encode(b"\x7b".repeat(50_000)),
        "nested more than 100",
    );
}

#[test]
fn schemas_that_would_expand_are_refused() {
    let long = "a".repeat(500);
    assert_refused(&format!("message {long}{long} {{}}"), "longer than 512");
    assert_refused(
        &format!("package {long}; message {long} {{}}"),
        "longer than 512",
    );
    assert_refused(
        &format!("package {}a;", "a.".repeat(32)),
        "more than 32 parts",
    );
    assert_refused(
        &format!("option a = [{}];", "1,".repeat(FILE_TOKENS_MAX / 2)),
        "tokens",
    );
    assert_refused(
        &STANDARD.encode(b"\x78\x00".repeat(FILE_TOKENS_MAX + 1)),
        "values",
    );

    let ranges = "1,".repeat(3000);
    assert_refused(
        &format!("message M {{ extensions {ranges}1 [a = '{long}']; }}"),
        "too many extension ranges",
    );
    let value = nested("{ a: [", &"1,".repeat(35_000), 31).replace('}', "]}");
    assert_refused(&format!("option a = {value};"), "text is larger than");
}

#[test]
fn long_chains_and_cycles_of_imports_are_harmless() {
    let file = |at: usize| {
        let imports = [at + 1, at + 2].map(|it| format!("import public '{}';", it % 500));
        (
            at.to_string(),
            format!("{} message M{at} {{}}", imports.concat()),
        )
    };
    let files: Vec<_> = (0..500).map(file).collect();
    let files: Vec<_> = files.iter().map(|it| (&*it.0, &*it.1)).collect();
    parse_with(
        "import '0'; message M { optional M499 m = 1; }",
        &files,
        Strictness::Strict,
    )
    .unwrap();
}

fn check_text(text: &str) {
    if let Ok(schema) = parse_with(text, &[], Strictness::Lenient) {
        assert_stable(&schema, Strictness::Lenient);
        assert_eq!(
            schema.incompatibilities(&schema, &mut Budget::default()),
            Ok(Vec::new())
        );
        let _ = schema.decode(&[1], b"\x12\x02\x08\x01\x1a\x00\x4b\x4c");
    }
}

const FRAGMENT: &str = "message|enum|option|optional|group|map|oneof|extend|reserved|extensions|to|max|\
    import|default|A|a|int32|0|1|0x|1e|'a'|[-{}\\[\\]()<>=;:,./*\\\\'é]| ";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn arbitrary_text_is_parsed_or_refused(parts in prop::collection::vec(FRAGMENT, 0..12)) {
        check_text(&parts.join(" "));
        check_text(&format!("message A {{ {} }}", parts.concat()));
    }

    #[test]
    fn mutated_source_is_parsed_or_refused(at: prop::sample::Index, cut in 0..4_usize, part in FRAGMENT) {
        let mut text = SOURCE.clone();
        let at = at.index(text.len() - cut);
        text.replace_range(at..at + cut, &part);
        check_text(&text);
    }

    #[test]
    fn mutated_descriptors_are_parsed_or_refused(at: prop::sample::Index, byte in prop_oneof![0..20_u8, any::<u8>()]) {
        let mut bytes = DESCRIPTOR.clone();
        *at.get_mut(&mut bytes) = byte;
        let text = STANDARD.encode(bytes);
        check_text(&text);
        let text = [("d", &*text)];
        if let Ok(schema) = parse_with("import public 'd';", &text, Strictness::Strict) {
            let _ = schema.decode(&[2], b"\x12\x02\x08\x01\x1a\x00\x4b\x4c");
        }
    }
}
