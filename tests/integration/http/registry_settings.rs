//! Configs, modes, imports and contexts.

use super::kit::Broker;

#[test]
fn a_config_is_merged_and_falls_back_to_the_configured_default() {
    Broker::start()
        .registry
        .run(r#"GET /config -> {"compatibilityLevel": "BACKWARD"}"#);
    Broker::start_with(&[("REGISTRY_COMPATIBILITY", "FULL")]).registry.run(r#"
        GET /config -> {"compatibilityLevel": "FULL", "compatibility": "-"}
        GET /config/s -> error 40408
        GET /config/s?defaultToGlobal=true -> {"compatibilityLevel": "FULL"}
        PUT /config {"compatibility": "SIDEWAYS"} -> error 42203
        PUT /config {"compatibility": "NONE"} -> {"compatibility": "NONE", "compatibilityLevel": "-"}
        GET /config/s?defaultToGlobal=true -> {"compatibilityLevel": "NONE"}
        POST /subjects/s/versions {"schema": $STRING} -> {"version": 1}
        POST /subjects/s/versions {"schema": $INT} -> {"version": 2}

        PUT /config/s {"compatibility": "FORWARD"} -> {"compatibility": "FORWARD"}
        PUT /config/s {"normalize": true} -> {"normalize": true}
        GET /config/s -> {"compatibilityLevel": "FORWARD", "normalize": true}
        POST /subjects/s/versions {"schema": $V1} -> error 40901
        # A schema that is already registered is not checked again.
        POST /subjects/s/versions {"schema": $STRING} -> {"version": 1}
        DELETE /config/s -> {"compatibilityLevel": "FORWARD"}
        GET /config/s -> error 40408
        DELETE /config -> {"compatibilityLevel": "NONE"}
        GET /config -> {"compatibilityLevel": "FULL"}

        PUT /config/nickname {"alias": "s"} -> {"alias": "s"}
        GET /subjects/nickname/versions/2 -> {"subject": "s", "schema": $INT}
    "#);
}

#[test]
fn each_context_has_its_own_ids_and_config() {
    Broker::start().registry.run(r#"
        POST /subjects/s/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/:.eu:s/versions {"schema": $V1} -> {"id": 1, "version": 1}
        POST /contexts/.eu/subjects/s/versions {"schema": $V2} -> {"id": 2, "version": 2}
        POST /subjects/:.eu:order/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "s", "version": 1}]} -> {"id": 3}
        GET /contexts -> [".", ".eu"]
        GET /subjects -> [":.eu:order", ":.eu:s", "s"]
        GET /subjects?subjectPrefix=:.eu: -> [":.eu:order", ":.eu:s"]
        GET /subjects/:.:s/versions -> [1]
        GET /subjects/%3A.eu%3As/versions -> [1, 2]
        GET /schemas/ids/1 -> {"schema": $STRING}
        GET /schemas/ids/1?subject=:.eu:s -> {"schema": $V1}
        GET /contexts/.eu/schemas/ids/1 -> {"schema": $V1}
        GET /schemas/ids/3?subject=order -> {"references": [{"name": "shop.User", "subject": ":.eu:s", "version": 1}]}
        GET /contexts/.us/schemas/ids/3 -> error 40403

        # A named context does not inherit the default context's config.
        PUT /config {"compatibility": "NONE"} -> {"compatibility": "NONE"}
        GET /config/:.eu:s?defaultToGlobal=true -> {"compatibilityLevel": "BACKWARD"}
        PUT /config/:.__GLOBAL: {"compatibility": "FULL"} -> {"compatibility": "FULL"}
        GET /config/:.eu:s?defaultToGlobal=true -> {"compatibilityLevel": "FULL"}
        PUT /config/:.eu: {"compatibility": "FORWARD"} -> {"compatibility": "FORWARD"}
        GET /config/:.eu:s?defaultToGlobal=true -> {"compatibilityLevel": "FORWARD"}
        GET /contexts/.eu/config -> {"compatibilityLevel": "FORWARD"}
        GET /config/s?defaultToGlobal=true -> {"compatibilityLevel": "NONE"}
        GET /v1/settings -> {"configs": {":.eu:": {"compatibilityLevel": "FORWARD"}}, "lastIds": {".": 1, ".eu": 3}}
        DELETE /contexts/.eu -> error 42211
    "#);
}

#[test]
fn a_read_only_scope_rejects_changes() {
    Broker::start().registry.run(
        r#"
        GET /mode -> {"mode": "READWRITE"}
        GET /mode/s -> error 40409
        GET /mode/s?defaultToGlobal=true -> {"mode": "READWRITE"}
        PUT /mode {"mode": "SLEEP"} -> error 42204
        POST /subjects/s/versions {"schema": $V1} -> {"id": 1}
        PUT /mode {"mode": "READONLY"} -> {"mode": "READONLY"}
        POST /subjects/s/versions {"schema": $V2} -> error 42205
        DELETE /subjects/s -> error 42205
        DELETE /subjects/s/versions/1 -> error 42205
        PUT /config/s {"compatibility": "NONE"} -> error 42205
        POST /subjects/s {"schema": $V1} -> {"id": 1}
        POST /subjects/s/versions {"schema": $V1} -> {"id": 1}

        PUT /mode/s {"mode": "READWRITE"} -> {"mode": "READWRITE"}
        POST /subjects/s/versions {"schema": $V2} -> {"id": 2}
        DELETE /mode/s -> {"mode": "READWRITE"}
        GET /mode/s?defaultToGlobal=true -> {"mode": "READONLY"}
    "#,
    );
}

#[test]
fn an_import_keeps_ids_versions_and_text() {
    let spelled = r#"{"name": "shop.User", "type": "record", "fields": [{"name": "name", "type": "string"}]}"#;
    Broker::start().registry.define("SPELLED", spelled).run(r#"
        POST /subjects/old/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/s/versions {"schema": $V1, "id": 50} -> error 42205
        PUT /mode {"mode": "IMPORT"} -> error 42205
        PUT /mode/empty {"mode": "IMPORT"} -> {"mode": "IMPORT"}
        PUT /mode?force=true {"mode": "IMPORT"} -> {"mode": "IMPORT"}

        POST /subjects/s/versions {"schema": $V1} -> error 42205
        POST /subjects/s/versions {"schema": $SPELLED, "id": 50, "version": 7} -> {"id": 50, "version": 7}
        POST /subjects/s/versions {"schema": $SPELLED, "id": 50, "version": 7} -> {"id": 50, "version": 7}
        POST /subjects/s/versions {"schema": $INT, "id": 40, "version": 3} -> {"id": 40, "version": 3}
        POST /subjects/s/versions {"schema": $V2, "id": 50, "version": 8} -> error 42205
        POST /subjects/twin/versions {"schema": $STRING, "id": 60} -> {"id": 60, "version": 1}
        GET /subjects/s/versions -> [3, 7]
        GET /schemas/ids/50 -> {"schema": $SPELLED}
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d/ids -> [{"id": 1}, {"id": 60}]

        PUT /mode {"mode": "READWRITE"} -> {"mode": "READWRITE"}
        POST /subjects/s {"schema": $V1} -> {"id": 50}
        POST /subjects/s/versions {"schema": $V1} -> {"id": 50, "version": 7}
        POST /subjects/twin/versions {"schema": $STRING} -> {"id": 60}
        POST /subjects/s/versions {"schema": $V2} -> {"id": 61, "version": 8}
    "#);
}

#[test]
fn a_write_reports_the_fields_and_parameters_that_have_no_effect() {
    let broker = Broker::start();
    broker.registry.run(r#"
        PUT /config/s {"compatability": "FULL"} -> {"warnings": ["~Did you mean 'compatibility'?"]}
        PUT /config/s {"compatibility": "NONE", "compatibilityLevel": "FULL"} -> {"warnings": ["~'compatibilityLevel'"]}
        PUT /config/s {"compatibility": "NONE", "compatibilityLevel": "none", "aliasForDeks": null} -> {"warnings": "-"}
        PUT /config/t {"validateFields": true, "defaultMetadata": {"owner": "ann"}} -> {"warnings": ["~'defaultMetadata.owner'", "~'validateFields'"]}
        PUT /contexts/.eu/mode?force=yes {"mode": "READWRITE", "subject": "s"} -> {"warnings": ["~true or false", "~'subject'"]}
        POST /subjects/s/versions?normalise=true {"schema": $V1} -> {"id": 1, "warnings": ["~'normalise'"]}
        POST /subjects/s/versions {"schema": $V1, "subject": "t", "guid": "0"} -> {"id": 1, "warnings": ["~'guid'", "~'subject'"]}
        POST /subjects/s/versions?normalize=False {"schema": $V1, "subject": "s", "schemaTagsToAdd": []} -> {"warnings": "-"}
        POST /subjects/s/versions {"schemaType": "JSON", "ruleSet": {"rules": [1]}} -> {"warnings": ["~'ruleSet.rules'", "~'schemaType'"]}
        POST /subjects/o/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "s", "version": 1, "id": 1}]} -> {"warnings": ["~'references.id'"]}
        DELETE /config/t?permanent=true -> {"warnings": ["~'permanent'"]}
    "#);
    let response = broker
        .registry
        .send("DELETE /subjects/o?perm%C3%A4nent%0A=true", "");
    response.assert("[1]");
    assert!(
        response
            .header("warning")
            .unwrap()
            .contains("The parameter 'perm")
    );
}

#[test]
fn a_subject_with_an_invalid_default_can_evolve_without_validation() {
    let user = r#"{"type":"record","name":"shop.User","fields":[{"name":"name","type":"string","default":null}]}"#;
    Broker::start().registry.define("USER", user).run(r#"
        POST /subjects/s/versions {"schema": $USER} -> error 42201
        PUT /config {"validateNewSchemas": false} -> {"validateNewSchemas": false, "warnings": "-"}
        POST /compatibility/subjects/s/versions {"schema": $USER} -> {"is_compatible": true}
        POST /subjects/s/versions {"schema": $USER} -> {"version": 1}
        POST /subjects/s/versions {"schema": $BROKEN} -> error 42201
        POST /subjects/s/versions {"schema": $NO_DEFAULT} -> error 40901
        PUT /config/t {"validateNewSchemas": true} -> "*"
        POST /subjects/t/versions {"schema": $USER} -> error 42201
        DELETE /subjects/s -> [1]
        POST /subjects/o/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "s", "version": 1}]} -> error 42201
    "#);
}

#[test]
fn reordered_avro_properties_are_no_new_version_and_stored_ones_keep_their_ids() {
    Broker::start().registry
        .define("SORTED", r#"{"type":"string","a":1,"b":2}"#)
        .define("REVERSED", r#"{"type":"string","b":2,"a":1}"#)
        .define("OTHER", r#"{"type":"string","b":1,"a":2}"#)
        .run(r#"
        POST /subjects/s/versions {"schema": $REVERSED} -> {"id": 1, "guid": "38066908-8c6d-fb39-3d88-9bee66327cb1"}
        POST /subjects/s/versions {"schema": $SORTED} -> {"id": 1, "version": 1, "schema": $REVERSED}
        POST /subjects/s/versions {"schema": $OTHER} -> {"id": 2}

        PUT /mode/s?force=true {"mode": "IMPORT"} -> "*"
        POST /subjects/s/versions {"schema": $SORTED, "id": 9} -> {"version": 3}
        DELETE /mode/s -> "*"
        POST /subjects/s/versions {"schema": $REVERSED} -> {"id": 1}
        POST /subjects/s/versions {"schema": $SORTED} -> {"id": 9}
    "#);
}
