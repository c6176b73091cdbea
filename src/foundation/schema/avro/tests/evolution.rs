//! Compatibility.

use super::support::{doubling_records, json, parse_with, record, schema};
use crate::common::Strictness::Strict;
use crate::common::{Budget, INCOMPATIBILITIES_MAX, Incompatibility, TooComplex};

fn compare(reader: &str, writer: &str) -> Vec<Incompatibility> {
    let found = schema(reader).incompatibilities(&schema(writer), &mut Budget::default());
    found.unwrap()
}

fn summary(reader: &str, writer: &str) -> String {
    let summarize = |it: &Incompatibility| {
        assert!(it.reason.contains("reader") && it.reason.contains("writer"));
        format!("{} {}", it.error_type, it.path)
    };
    let found: Vec<String> = compare(reader, writer).iter().map(summarize).collect();
    found.join(", ")
}

#[test]
fn each_rule_has_its_error_type_and_path() {
    let fixed = |name, size| format!("{{'type':'fixed','name':{name},'size':{size}}}");
    let symbols = |rest| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    let check =
        |reader: &str, writer: &str, expected| assert_eq!(summary(reader, writer), expected);
    check("'double'", "['int','long','float']", "");
    check("'int'", "'long'", "TYPE_MISMATCH /");
    check("'bytes'", "['string','null']", "TYPE_MISMATCH /1");
    check(
        "['null','long']",
        "['int','string']",
        "MISSING_UNION_BRANCH /1",
    );
    check(
        &fixed("'a.F'", 1),
        &fixed("'b.F'", 2),
        "FIXED_SIZE_MISMATCH /size",
    );
    check(&fixed("'G'", 1), &fixed("'F'", 1), "NAME_MISMATCH /name");
    check(&fixed("'G','aliases':['b.F']", 1), &fixed("'b.F'", 1), "");
    check(
        &symbols("['A']"),
        &symbols("['B']"),
        "MISSING_ENUM_SYMBOLS /symbols",
    );
    check(&symbols("['A'],'default':'A'"), &symbols("['B']"), "");

    let writer = record("R", &[("a", "'int'"), ("b", "'int'")]);
    for (field, expected) in [
        ("'long','aliases':['a']", ""),
        ("'null','default':null", ""),
        ("['null']", "READER_FIELD_MISSING_DEFAULT_VALUE /fields/0"),
        ("'null','aliases':['a']", "TYPE_MISMATCH /fields/0/type"),
        (
            "'int','aliases':['a','b']",
            "AMBIGUOUS_FIELD_ALIAS /fields/0/aliases",
        ),
    ] {
        check(&record("R", &[("c", field)]), &writer, expected);
    }
}

#[test]
fn a_difference_inside_an_optional_record_is_explained() {
    let outer = |fields| {
        record(
            "R",
            &[("home", &format!("['null',{}]", record("A", fields)))],
        )
    };
    let found = compare(&outer(&[("zip", "'int'")]), &outer(&[]));
    assert_eq!(found[0].error_type, "MISSING_UNION_BRANCH");
    let expected = "The reader's field \"zip\" has no default, and the writer has no such field";
    assert_eq!(
        found[1].reason,
        format!("{expected} {}", json("(in the field 'home')"))
    );
}

#[test]
fn recursive_and_shared_types_are_compared_once() {
    let list = |value| record("L", &[("next", "['null','L']"), ("value", value)]);
    assert_eq!(summary(&list("'long'"), &list("'int'")), "");
    assert_eq!(
        summary(&list("'int'"), &list("'long'")),
        "TYPE_MISMATCH /fields/1/type"
    );
    let shared = format!("[{}]", doubling_records(60, "").join(","));
    assert_eq!(summary(&shared, &shared), "");
}

#[test]
fn a_result_that_relied_on_a_failed_recursion_is_kept_as_in_java() {
    let link = |target: &str| record("Link", &[("back", &format!("['null','{target}']"))]);
    let writer = record("a.R", &[("link", &link("a.R")), ("x", "'string'")]);
    let first = record("a.R", &[("link", &link("a.R")), ("x", "'int'")]);
    let second = record("b.R", &[("link", "'a.Link'"), ("x", "'string'")]);
    assert_eq!(summary(&format!("[{first},{second}]"), &writer), "");
}

#[test]
fn the_number_of_incompatibilities_is_limited() {
    let names: Vec<String> = (0..200).map(|it| format!("f{it}")).collect();
    let fields: Vec<_> = names.iter().map(|it| (&**it, "'int'")).collect();
    let found = compare(&record("R", &fields), &record("R", &[]));
    assert_eq!(found.len(), INCOMPATIBILITIES_MAX);
}

#[test]
fn a_long_chain_of_references_is_too_complex_and_needs_little_stack() {
    let compare_chain = |last: usize| {
        let chain = parse_with(&format!("'R{last}'"), &doubling_records(last, ""), Strict).unwrap();
        chain.incompatibilities(&chain, &mut Budget::default())
    };
    let thread = std::thread::Builder::new().stack_size(1 << 20);
    let results = thread.spawn(move || (compare_chain(499), compare_chain(500)));
    let results = results.unwrap().join().unwrap();
    assert_eq!(results, (Ok(Vec::new()), Err(TooComplex)));
}

#[test]
fn a_comparison_ends_with_its_budget() {
    let (parsed, mut budget) = (schema("['int','string']"), Budget::default());
    while budget.spend(1000).is_ok() {}
    while budget.spend(1).is_ok() {}
    assert_eq!(
        parsed.incompatibilities(&parsed, &mut budget),
        Err(TooComplex)
    );
}
