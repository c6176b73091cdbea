//! Subjects, versions, ids, deletions and references, as Confluent's registry answers them.

use super::kit::Broker;

const V1_TYPE: &str = "application/vnd.schemaregistry.v1+json";

#[test]
fn equal_schemas_share_an_id_and_each_subject_counts_its_versions() {
    let documented = r#"{"type":"record","name":"User","namespace":"shop","doc":"A buyer","fields":[{"name":"name","type":"string"}]}"#;
    let broker = Broker::start();
    broker.registry.define("DOCUMENTED", documented).run(r#"
        GET /subjects -> []
        POST /subjects/b/versions {"schema": $V1} -> {"id": 1, "version": 1, "guid": "*", "schema": $V1, "subject": "-", "ts": "-", "deleted": "-"}
        POST /subjects/b/versions {"schema": $V2} -> {"id": 2, "version": 2}
        POST /subjects/a/versions {"schema": $V2, "schemaType": "AVRO"} -> {"id": 2, "version": 1}
        POST /subjects/b/versions {"schema": $V1} -> {"id": 1, "version": 1}
        POST /subjects/b/versions {"schema": $DOCUMENTED} -> {"id": 3, "version": 3}
        POST /subjects/a/versions/?normalize=False {"schema": $V2, "id": -1, "version": 0, "references": null, "metadata": null, "new": 1} -> {"id": 2}
        POST /subjects/dir%2Ffile/versions {"schema": $STRING} -> {"id": 4, "guid": "095d71cf-1255-6b9d-5e33-0ad575b3df5d"}

        GET /subjects/ -> ["a", "b", "dir/file"]
        GET /subjects?subjectPrefix=d -> ["dir/file"]
        GET /subjects?offset=1&limit=1 -> ["b"]
        GET /subjects?offset=1&limit=-1 -> ["b", "dir/file"]
        GET /subjects/b/versions -> [1, 2, 3]
        GET /subjects/b/versions?offset=2 -> [3]
        GET /subjects/b/versions/2 -> {"subject": "b", "version": 2, "id": 2, "guid": "*", "schema": $V2, "ts": "*", "metadata": "-", "ruleSet": "-"}
        GET /subjects/b/versions/latest -> {"version": 3}
        GET /subjects/b/versions/-1 -> {"version": 3}
        GET /subjects/b/versions/1/schema -> {"type": "record", "name": "User"}
        GET /schemas?subjectPrefix=b -> [{"subject": "b", "version": 1}, {"version": 2}, {"version": 3}]
        GET /schemas?latestOnly=true -> [{"subject": "a", "id": 2}, {"subject": "b", "id": 3}, {"id": 4}]

        GET /schemas/ids/2 -> {"schema": $V2, "subject": "a", "version": 1}
        GET /schemas/ids/2?subject=b -> {"subject": "b", "version": 2, "deleted": false}
        GET /schemas/ids/1?subject=a -> {"schema": $V1}
        GET /schemas/ids/1?fetchMaxId=true -> {"maxId": 4}
        GET /schemas/ids/4/schema -> "string"
        GET /schemas/ids/2/subjects -> ["a", "b"]
        GET /schemas/ids/2/versions -> [{"subject": "a", "version": 1}, {"subject": "b", "version": 2}]
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d -> {"schema": $STRING}
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d/ids -> [{"context": ".", "id": 4}]

        POST /subjects/b {"schema": $V2} -> {"subject": "b", "id": 2, "version": 2, "schema": $V2}
        POST /subjects/a {"schema": $V1} -> error 40403
        POST /subjects/none {"schema": $V1} -> error 40401
    "#);
}

#[test]
fn the_fixed_paths_and_every_error_have_the_shape_that_clients_parse() {
    Broker::start().registry.run(r#"
        GET / -> {}
        GET /schemas/types -> ["JSON", "PROTOBUF", "AVRO"]
        GET /contexts -> ["."]
        GET /v1/metadata/id -> {"scope": {"clusters": {"kafka-cluster": "*"}}}
        GET /v1/metadata/version -> {"version": "*"}
        GET /associations/resources/-/orders?resourceType=topic -> []

        POST /subjects/s/versions {"schema": $V1} -> {"id": 1}
        GET /subjects/none/versions -> error 40401
        GET /subjects/none/versions/1 -> error 40401
        GET /subjects/none/versions/latest -> error 40401
        DELETE /subjects/none -> error 40401
        DELETE /subjects/none/versions/1 -> error 40401
        GET /subjects/s/versions/2 -> error 40402
        GET /subjects/s/versions/2/referencedby -> error 40402
        DELETE /subjects/s/versions/2 -> error 40402
        GET /schemas/ids/2 -> error 40403
        GET /schemas/ids/2/subjects -> error 40403
        GET /schemas/ids/2/versions -> error 40403
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d -> error 40403
        POST /subjects/s/versions {"schema": $NO_DEFAULT} -> error 40901 {"message": "~READER_FIELD_MISSING_DEFAULT_VALUE"}
        POST /subjects/s/versions {"schema": $JSON, "schemaType": "JSON"} -> error 40901
        POST /subjects/s/versions {"schema": $BROKEN} -> error 42201
        POST /subjects/s/versions {"schema": $V1, "schemaType": "XML"} -> error 42201
        GET /subjects/s/versions/0 -> error 42202
        GET /subjects/s/versions/-2 -> error 42202
        GET /subjects/s/versions/first -> error 42202
        POST /subjects/a%00b/versions {"schema": $V1} -> error 42208
        GET /nothing -> error 404
        PUT /subjects -> error 405
        POST /subjects/s/versions {"schema" -> error 400
        GET /subjects -> ["s"]
        GET /subjects/s/versions -> [1]
    "#);
}

#[test]
fn a_version_is_deleted_in_two_steps_and_its_id_is_never_reused() {
    Broker::start().registry.run(
        r#"
        POST /subjects/s/versions {"schema": $V1} -> {"id": 1, "version": 1}
        POST /subjects/s/versions {"schema": $V2} -> {"id": 2, "version": 2}
        DELETE /subjects/s/versions/2?permanent=true -> error 40407
        DELETE /subjects/s/versions/latest -> 2
        DELETE /subjects/s/versions/2 -> error 40406
        GET /subjects/s/versions -> [1]
        GET /subjects/s/versions?deleted=true -> [1, 2]
        GET /subjects/s/versions?deletedOnly=true -> [2]
        GET /subjects/s/versions/latest -> {"version": 1}
        GET /subjects/s/versions/2 -> error 40402
        GET /subjects/s/versions/2?deleted=true -> {"id": 2, "deleted": true}
        GET /schemas -> [{"version": 1}]
        GET /schemas?deleted=true -> [{"version": 1}, {"version": 2}]
        GET /schemas/ids/2 -> {"schema": $V2}
        POST /subjects/s {"schema": $V2} -> error 40403
        POST /subjects/s?deleted=true {"schema": $V2} -> {"version": 2}

        # Registering it again replaces the deleted version.
        POST /subjects/s/versions {"schema": $V2} -> {"id": 2, "version": 3}
        GET /subjects/s/versions?deleted=true -> [1, 3]
        DELETE /subjects/s/versions/3 -> 3
        DELETE /subjects/s/versions/3?permanent=true -> 3
        GET /schemas/ids/2 -> error 40403
        POST /subjects/s/versions {"schema": $V2} -> {"id": 3, "version": 2}
    "#,
    );
}

#[test]
fn a_permanently_deleted_subject_loses_its_settings_and_only_its_own_ids() {
    let mut broker = Broker::start();
    broker.registry.run(
        r#"
        POST /subjects/s/versions {"schema": $V1} -> {"id": 1}
        POST /subjects/s/versions {"schema": $V2} -> {"id": 2}
        POST /subjects/other/versions {"schema": $V1} -> {"id": 1}
        PUT /config/s {"compatibility": "FULL"} -> {"compatibility": "FULL"}
        PUT /mode/s {"mode": "READWRITE"} -> {"mode": "READWRITE"}
        DELETE /subjects/s?permanent=true -> error 40405
        DELETE /subjects/s -> [1, 2]
        DELETE /subjects/s -> error 40404
        GET /subjects -> ["other"]
        GET /subjects?deleted=true -> ["other", "s"]
        GET /subjects?deletedOnly=true -> ["s"]
        GET /subjects/s/versions -> error 40401
        GET /config/s -> {"compatibilityLevel": "FULL"}
        DELETE /subjects/s?permanent=true -> [1, 2]
    "#,
    );

    broker.process.kill_and_restart();
    Broker::of(broker.process).registry.run(
        r#"
        GET /subjects?deleted=true -> ["other"]
        GET /config/s -> error 40408
        GET /mode/s -> error 40409
        GET /schemas/ids/1 -> {"schema": $V1}
        GET /schemas/ids/2 -> error 40403
        POST /subjects/s/versions {"schema": $INT} -> {"id": 3, "version": 1}
    "#,
    );
}

#[test]
fn references_are_resolved_and_protect_their_versions() {
    Broker::start().registry.run(r#"
        POST /subjects/order/versions {"schema": $ORDER} -> error 42201
        POST /subjects/order/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 1}]} -> error 42201
        POST /subjects/user/versions {"schema": $V1} -> {"id": 1}
        POST /subjects/order/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": -1}]} -> {"id": 2}
        POST /subjects/user/versions {"schema": $V2} -> {"id": 3}
        GET /schemas/ids/2 -> {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 1}]}

        # The references are part of the identity.
        POST /subjects/order/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 2}]} -> {"id": 4, "version": 2}
        POST /subjects/order {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 1}]} -> {"id": 2}
        GET /subjects/user/versions/1/referencedby -> [2]
        GET /subjects/user/versions/latest/referencedby -> [4]
        GET /subjects/order/versions/1/referencedby -> []

        # Compatibility is checked through them.
        POST /subjects/breaking/versions {"schema": $NO_DEFAULT} -> {"id": 5}
        POST /subjects/order/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "breaking", "version": 1}]} -> error 40901

        DELETE /subjects/user/versions/1 -> error 42206
        DELETE /subjects/user -> error 42206
        DELETE /subjects/order -> [1, 2]
        DELETE /subjects/order?permanent=true -> [1, 2]
        DELETE /subjects/user -> [1, 2]
    "#);
}

#[test]
fn metadata_and_rule_sets_are_kept_inherited_and_part_of_the_identity() {
    Broker::start().registry.run(r#"
        POST /subjects/plain/versions {"schema": $V1} -> {"id": 1, "metadata": "-"}
        POST /subjects/empty/versions {"schema": $V1, "metadata": {}} -> {"id": 2, "metadata": "*"}
        POST /subjects/s/versions {"schema": $V1, "metadata": {"properties": {"owner": "ann", "major": "1"}, "tags": {"name": ["PII"]}}, "ruleSet": {"domainRules": [{"name": "short", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "size(message.name) < 9"}]}} -> {"id": 3}
        POST /subjects/s/versions {"schema": $V2} -> {"id": 4, "version": 2}
        GET /schemas/ids/4 -> {"metadata": {"properties": {"owner": "ann"}, "tags": {"name": ["PII"]}}, "ruleSet": {"domainRules": [{"name": "short", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "size(message.name) < 9"}]}}
        POST /subjects/s/versions {"schema": $V2} -> {"id": 4, "version": 2}
        POST /subjects/s/versions {"schema": $V2, "metadata": {"properties": {"owner": "bob", "major": "1"}}} -> {"id": 5, "version": 3}

        GET /subjects/s/metadata?key=owner&value=ann -> {"version": 2}
        GET /subjects/s/metadata?key=major&value=1 -> {"version": 3}
        GET /subjects/s/metadata?key=major&value=1&key=owner&value=ann -> {"version": 2}
        GET /subjects/s/metadata?key=owner&value=eve -> error 40403
        POST /subjects/t/versions {"schema": $V1, "ruleSet": {"domainRules": [{"name": "twice", "type": "CEL"}, {"name": "twice", "type": "CEL"}]}} -> error 42210

        PUT /config/u {"defaultMetadata": {"properties": {"a": "default", "b": "default"}}, "overrideMetadata": {"properties": {"c": "override"}}} -> "*"
        POST /subjects/u/versions {"schema": $V1, "metadata": {"properties": {"b": "own", "c": "own"}}} -> {"metadata": {"properties": {"a": "default", "b": "own", "c": "override"}}}
    "#);
}

#[test]
fn the_media_types_are_negotiated() {
    let broker = Broker::start();
    let (plain, json) = ("application/vnd.schemaregistry+json", "application/json");
    assert_eq!(
        broker.registry.get("/").header("content-type"),
        Some(V1_TYPE)
    );
    let java = format!("{V1_TYPE}, {plain}; qs=0.9, {json}; qs=0.5");
    for (accept, expected) in [
        (V1_TYPE, V1_TYPE),
        (plain, plain),
        (json, json),
        ("*/*", V1_TYPE),
        (&java, V1_TYPE),
    ] {
        let response = broker.registry.with("accept", accept).get("/subjects");
        assert_eq!(response.header("content-type"), Some(expected), "{accept}");
    }
    broker
        .registry
        .with("accept", "text/html")
        .run("GET /subjects -> error 406");

    for given in [
        V1_TYPE,
        plain,
        "application/json; charset=UTF-8",
        "application/octet-stream",
    ] {
        broker
            .registry
            .typed(given)
            .run(r#"POST /subjects/s/versions {"schema": $V1} -> {"id": 1}"#);
    }
    for given in ["text/plain", "application/x-www-form-urlencoded"] {
        broker
            .registry
            .typed(given)
            .run(r#"POST /subjects/s/versions {"schema": $V2} -> error 415"#);
    }
}
