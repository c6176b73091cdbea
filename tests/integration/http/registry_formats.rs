//! Canonical text, normalization and compatibility checks, through the REST API.

use serde_json::json;

use super::kit::Broker;

#[test]
fn spellings_of_a_schema_share_an_id_and_normalization_adds_more_of_them() {
    let spelled = r#"{ "fields": [{"type": {"type": "string"}, "name": "name", "order": "ascending"}], "name": "shop.User", "type": "record" }"#;
    let broker = Broker::start();
    let registry = broker.registry.define("SPELLED", spelled);
    let registry = registry.define("SPACED", r#"{ "type": "number", "maximum": 1.50 }"#);
    let registry = registry.define("COMPACT", r#"{"type":"number","maximum":1.50}"#);
    let registry = registry.define("SORTED", r#"{"maximum":1.50,"type":"number"}"#);
    registry.run(r#"
        POST /subjects/avro/versions {"schema": $SPELLED} -> {"id": 1, "schema": $V1}
        POST /subjects/avro/versions {"schema": $V1} -> {"id": 1, "version": 1}
        POST /subjects/avro {"schema": $SPELLED} -> {"id": 1}
        POST /subjects/primitive/versions {"schema": "{\"type\": \"string\"}"} -> {"id": 2, "schema": $STRING}

        POST /subjects/a/versions {"schema": $SPACED, "schemaType": "JSON"} -> {"id": 3, "schema": $COMPACT, "schemaType": "JSON"}
        POST /subjects/b/versions {"schema": $SORTED, "schemaType": "JSON"} -> {"id": 4}
        POST /subjects/c/versions?normalize=True {"schema": $SPACED, "schemaType": "JSON"} -> {"id": 4, "schema": $SORTED}
        POST /subjects/c?normalize=true {"schema": $SPACED, "schemaType": "JSON"} -> {"id": 4}
        PUT /config/d {"normalize": true} -> {"normalize": true}
        POST /subjects/d/versions {"schema": $SPACED, "schemaType": "JSON"} -> {"id": 4}
    "#);
}

#[test]
fn a_protobuf_schema_is_the_same_as_text_and_as_a_descriptor() {
    let source = r#"syntax = "proto3";
        import "google/protobuf/timestamp.proto";
        import "google/type/money.proto";
        import "shop/base.proto";
        // A comment.
        message Cart { map<string, google.type.Money> prices = 1; google.protobuf.Timestamp at = 2; shop.First owner = 3; }"#;
    let broker = Broker::start();
    let registry = broker.registry.define("CART", source);
    registry.run(r#"
        POST /subjects/cart/versions {"schema": $CART, "schemaType": "PROTOBUF"} -> error 42201 {"message": "~shop/base.proto"}
        POST /subjects/shop%2Fbase.proto/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 1, "schema": "~message First {\n  string name = 1;\n}\n"}
        POST /subjects/cart/versions {"schema": $CART, "schemaType": "PROTOBUF", "references": [{"name": "shop/base.proto", "subject": "shop/base.proto", "version": 1}]} -> {"id": 2}
        POST /subjects/new/versions {"schema": "edition = \"2023\"; message A {}", "schemaType": "PROTOBUF"} -> error 42201
    "#);
    assert!(!registry.get("/schemas/ids/2").body.contains("A comment"));

    for (id, subject) in [(1, "shop%2Fbase.proto"), (2, "cart")] {
        let found = registry
            .get(&format!("/schemas/ids/{id}?format=serialized"))
            .assert(r#"{"schemaType": "PROTOBUF"}"#);
        assert!(
            !found["schema"].as_str().unwrap().contains(' '),
            "not base64: {found}"
        );
        let body = json!({"schema": found["schema"], "schemaType": "PROTOBUF", "references": found["references"]});
        registry.run(&format!(
            r#"POST /subjects/{subject} {body} -> {{"id": {id}, "schema": "~message "}}"#
        ));
    }
}

#[test]
fn normalization_finds_a_map_whatever_its_entry_is_named() {
    let head = r#"syntax = "proto3"; package p; message M { message N {}"#;
    let entry = "{ option map_entry = true; string key = 1; int32 value = 2; }";
    let broker = Broker::start();
    let registry = broker
        .registry
        .define("MAP", &format!("{head} map<string, int32> m = 1; }}"))
        .define("OTHER", &format!("{head} map<string, int64> m = 1; }}"))
        .define(
            "ENTRY",
            &format!("{head} repeated mEntry m = 1; message mEntry {entry} }}"),
        );
    registry.run(r#"
        PUT /config {"compatibility": "NONE"} -> {"compatibility": "NONE"}
        POST /subjects/a/versions?normalize=true {"schema": $ENTRY, "schemaType": "PROTOBUF"} -> {"id": 1, "schema": "~message mEntry"}
        POST /subjects/a/versions?normalize=true {"schema": $MAP, "schemaType": "PROTOBUF"} -> {"id": 1, "version": 1}
        POST /subjects/a/versions?normalize=true {"schema": $OTHER, "schemaType": "PROTOBUF"} -> {"id": 2, "version": 2}
        POST /subjects/b/versions?normalize=true {"schema": $MAP, "schemaType": "PROTOBUF"} -> {"id": 3}
        POST /subjects/b/versions?normalize=true {"schema": $ENTRY, "schemaType": "PROTOBUF"} -> {"id": 3, "version": 1}
        POST /subjects/b?normalize=true {"schema": $ENTRY, "schemaType": "PROTOBUF"} -> {"id": 3}
        POST /subjects/b/versions {"schema": $ENTRY, "schemaType": "PROTOBUF"} -> {"version": 2}
    "#);
}

#[test]
fn each_compatibility_level_checks_its_directions_and_versions() {
    let record = |fields: &str| json!({"schema": format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)});
    let candidates = [
        r#"{"name":"a","type":"string","default":""}"#,
        r#"{"name":"a","type":"int","default":0}"#,
        r#"{"name":"a","type":"string"},{"name":"b","type":"int"}"#,
        r#"{"name":"b","type":"int","default":0}"#,
    ];
    let broker = Broker::start();
    let registry = &broker.registry;
    for fields in [r#"{"name":"a","type":"string"}"#, ""] {
        registry.run(&format!(
            r#"POST /subjects/s/versions {} -> {{"id": "*"}}"#,
            record(fields)
        ));
    }

    for (level, verdicts) in [
        ("NONE", [true, true, true, true]),
        ("BACKWARD", [true, true, false, true]),
        ("BACKWARD_TRANSITIVE", [true, false, false, true]),
        ("FORWARD", [true, true, true, true]),
        ("FORWARD_TRANSITIVE", [true, false, true, false]),
        ("FULL", [true, true, false, true]),
        ("FULL_TRANSITIVE", [true, false, false, false]),
    ] {
        registry.run(&format!(
            r#"PUT /config/s {{"compatibility": "{level}"}} -> {{"compatibility": "{level}"}}"#
        ));
        let check = |fields| {
            let response = registry.send(
                "POST /compatibility/subjects/s/versions",
                record(fields).to_string(),
            );
            response.assert(r#"{"is_compatible": "*"}"#)["is_compatible"] == true
        };
        assert_eq!(candidates.map(check), verdicts, "{level}");
    }
}

#[test]
fn a_compatibility_check_explains_its_verdict_and_registers_nothing() {
    let broker = Broker::start();
    let grown = r#"{"title":"Item","type":"object","properties":{"count":{"type":"integer"},"note":{"type":"string"}},"required":["count"]}"#;
    let retyped = r#"syntax = "proto3"; package shop; message First { int32 name = 1; } message Second { int32 count = 1; }"#;
    broker.registry.define("GROWN", grown).define("RETYPED", retyped).run(r#"
        POST /compatibility/subjects/s/versions/latest {"schema": $V1} -> {"is_compatible": true}
        POST /subjects/s/versions {"schema": $V1} -> {"id": 1}
        POST /compatibility/subjects/s/versions/1 {"schema": $V2} -> {"is_compatible": true}
        POST /compatibility/subjects/s/versions/latest {"schema": $NO_DEFAULT} -> {"is_compatible": false}
        POST /compatibility/subjects/s/versions/2 {"schema": $V2} -> error 40402
        POST /compatibility/subjects/s/versions/0 {"schema": $V2} -> error 42202
        POST /compatibility/subjects/s/versions/1 {"schema": $BROKEN} -> error 42201
        POST /compatibility/subjects/s/versions/1?verbose=true {"schema": $BROKEN} -> {"is_compatible": false, "messages": ["*"]}
        POST /compatibility/subjects/s/versions/1?verbose=true {"schema": $V2} -> {"is_compatible": true, "messages": []}
        GET /subjects/s/versions -> [1]

        POST /subjects/json/versions {"schema": $JSON, "schemaType": "JSON"} -> {"id": 2}
        POST /subjects/json/versions {"schema": $GROWN, "schemaType": "JSON"} -> error 40901 {"message": "~note"}
        PUT /config/json {"compatibilityPolicy": "LENIENT"} -> {"compatibilityPolicy": "LENIENT"}
        POST /subjects/json/versions {"schema": $GROWN, "schemaType": "JSON"} -> {"id": 3}
        POST /subjects/proto/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 4}
        POST /subjects/proto/versions {"schema": $RETYPED, "schemaType": "PROTOBUF"} -> error 40901 {"message": "~First"}

        # Versions of different groups are not compared.
        PUT /config/grouped {"compatibilityGroup": "major"} -> {"compatibilityGroup": "major"}
        POST /subjects/grouped/versions {"schema": $STRING, "metadata": {"properties": {"major": "1"}}} -> {"version": 1}
        POST /subjects/grouped/versions {"schema": $INT, "metadata": {"properties": {"major": "1"}}} -> error 40901
        POST /subjects/grouped/versions {"schema": $INT, "metadata": {"properties": {"major": "2"}}} -> {"version": 2}
    "#);

    let body = json!({"schema": r#"{"type":"record","name":"User","fields":[{"name":"city","type":"string"}]}"#});
    let response = broker.registry.send(
        "POST /compatibility/subjects/s/versions?verbose=true",
        body.to_string(),
    );
    let verdict = response.assert(r#"{"is_compatible": false}"#);
    let message = verdict["messages"][0].as_str().unwrap();
    for part in ["READER_FIELD_MISSING_DEFAULT_VALUE", "/fields/0", "city"] {
        assert!(message.contains(part), "{part}: {message}");
    }
}

#[test]
fn an_avro_schema_with_its_references_inlined_finds_its_version() {
    let inlined = r#"{"type":"record","name":"Order","fields":[{"name":"buyer","type":{"type":"record","name":"shop.User","fields":[{"name":"name","type":"string"}]}}]}"#;
    Broker::start().registry.define("INLINED", inlined).run(r#"
        POST /subjects/user/versions {"schema": $V1} -> {"id": 1}
        POST /subjects/order/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 1}]} -> {"id": 2}
        POST /subjects/order {"schema": $INLINED} -> {"id": 2, "version": 1}
        POST /subjects/order/versions {"schema": $INLINED} -> {"id": 2, "version": 1}
        POST /subjects/user {"schema": $INLINED} -> error 40403
    "#);
}
