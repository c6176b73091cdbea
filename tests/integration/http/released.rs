//! Tests that this version reads the schemas that `tests/golden/make --schemas` stored.

use super::client::Http;
use super::kit::{Broker, PORTS};
use super::ports::AUTO;
use crate::apis::released::golden;
use crate::support::process::Process;

#[test]
fn the_registry_of_cluster_version_8_is_read_from_a_checkpoint_and_from_the_log() {
    // The cluster was bootstrapped at version 8, so its ports open by default.
    let broker = Broker::of(Process::start_on_copy(&golden("data-level-8"), &AUTO));
    broker
        .registry
        .run(r#"GET /contexts -> [".", ".checkpoint", ".log"]"#);

    for (stage, ids) in [("checkpoint", "10"), ("log", "20")] {
        // Other spellings than the stored ones are found only if the normalized form is unchanged.
        let texts = [
            (
                "IMPORTED",
                r#"{"type": "record", "name": "STAGE.Imported", "fields": []}"#,
            ),
            (
                "USER",
                r#"{"fields": [{"type": "string", "name": "name"}], "name": "STAGE.User", "type": "record"}"#,
            ),
            (
                "ITEM",
                r#"{"properties": {"count": {"type": "integer"}}, "title": "STAGE", "type": "object"}"#,
            ),
            (
                "BASE",
                r#"syntax = "proto3"; package STAGE; message Base { map<string, int32> a = 1; int32 b = 2; }"#,
            ),
        ];
        let define = |http: Http, (name, text): &(&str, &str)| {
            http.define(name, &text.replace("STAGE", stage))
        };
        let script = r#"
            GET /subjects?subjectPrefix=STAGE&deleted=true -> ["STAGE-base", "STAGE-imported", "STAGE-json", "STAGE-order", "STAGE-proto", "STAGE-user"]
            GET /subjects/STAGE-imported/versions/7 -> {"id": ID0, "schema": $IMPORTED, "ts": "*"}
            GET /subjects/STAGE-user/versions -> [1]
            GET /subjects/STAGE-user/versions/2?deleted=true -> {"id": ID2, "deleted": true, "schema": "~age"}
            GET /subjects/STAGE-user/versions/1/referencedby -> [ID3]
            GET /schemas/ids/ID3 -> {"references": [{"name": "STAGE.User", "subject": "STAGE-user", "version": 1}]}
            GET /schemas/ids/ID4 -> {"schemaType": "JSON", "metadata": {"properties": {"owner": "ann"}, "tags": {"count": ["PII"]}}, "ruleSet": {"domainRules": [{"name": "small", "expr": "true"}]}}
            GET /schemas/ids/ID6?format=serialized -> {"schemaType": "PROTOBUF", "references": [{"name": "base.proto"}]}
            GET /schemas/ids/ID7 -> error 40403
            GET /contexts/.STAGE/schemas/ids/1 -> {"schema": $STRING, "guid": "095d71cf-1255-6b9d-5e33-0ad575b3df5d"}

            POST /subjects/STAGE-imported {"schema": $IMPORTED} -> {"id": ID0}
            POST /subjects/STAGE-user {"schema": $USER} -> {"id": ID1}
            POST /subjects/STAGE-json?normalize=true {"schema": $ITEM, "schemaType": "JSON"} -> {"id": ID4}
            POST /subjects/STAGE-base?normalize=true {"schema": $BASE, "schemaType": "PROTOBUF"} -> {"id": ID5}
            POST /subjects/new-STAGE/versions {"schema": $USER} -> {"id": ID1}

            GET /config/:.STAGE: -> {"compatibilityLevel": "FORWARD", "normalize": true}
            GET /config/STAGE-user -> {"compatibilityLevel": "FULL_TRANSITIVE"}
            GET /config/STAGE-json -> error 40408
            GET /mode/STAGE-imported -> {"mode": "IMPORT"}
            GET /mode/STAGE-order -> {"mode": "READONLY"}
            GET /mode/STAGE-json -> error 40409
        "#;
        let registry = texts.iter().fold(broker.registry.clone(), define);
        registry.run(&script.replace("STAGE", stage).replace("ID", ids));
    }

    // Id 207 was deleted permanently.
    broker
        .registry
        .run(r#"POST /subjects/new/versions {"schema": $V1} -> {"id": 208}"#);
}

/// Returns the registry with variables for the schemas of `tests/golden/make --extensions`.
fn with_extensions(broker: &Broker) -> Http {
    let lenient = r#"{"type":"record","name":"User","fields":[{"name":"nick","type":"string","default":null}]}"#;
    let localized = r#"syntax = "proto3"; import "google/type/localized_text.proto"; message M { google.type.LocalizedText t = 1; }"#;
    broker
        .registry
        .define("LENIENT", lenient)
        .define("LOCALIZED", localized)
        .define(
            "META",
            r#"{"$ref":"http://json-schema.org/draft-07/schema#"}"#,
        )
}

#[test]
fn a_registry_of_cluster_version_13_takes_newer_schemas_after_its_migration() {
    let broker = Broker::of(Process::start_on_copy(&golden("data-level-13"), &PORTS));
    let script = r#"
        PUT /config/a {"validateNewSchemas": true} -> "*"
        PUT /config/a {"validateNewSchemas": false} -> "*"
        POST /subjects/b/versions {"schema": $LOCALIZED, "schemaType": "PROTOBUF"} -> "*"
        POST /subjects/c/versions {"schema": $META, "schemaType": "JSON"} -> "*"
        POST /subjects/log-imported/versions {"schema": $LOCALIZED, "schemaType": "PROTOBUF", "id": 900} -> "*"
    "#;
    with_extensions(&broker).run(script);
}

#[test]
fn the_registry_of_cluster_version_14_is_read_from_a_checkpoint_and_from_the_log() {
    let broker = Broker::of(Process::start_on_copy(&golden("data-level-14"), &PORTS));
    let script = r#"
        GET /config/STAGE-lenient -> {"validateNewSchemas": false}
        POST /subjects/STAGE-lenient {"schema": $LENIENT} -> {"id": 108}
        POST /subjects/STAGE-localized {"schema": $LOCALIZED, "schemaType": "PROTOBUF"} -> {"id": 109}
        POST /subjects/STAGE-meta {"schema": $META, "schemaType": "JSON"} -> {"id": 110}
    "#;
    for stage in ["checkpoint", "log"] {
        with_extensions(&broker).run(&script.replace("STAGE", stage));
    }
}
