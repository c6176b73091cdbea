//! Maps a method and a path to the function that handles them.

use serde_json::json;

use crate::error::{ApiError, ApiResult};
use crate::request::{Memo, Outcome, Request, VersionId, reply};
use crate::{deletion, queries, registration, settings};

/// Handles a request. `path` is without the prefix that names a context.
pub(crate) fn handle(
    request: &Request<'_>,
    memo: &mut Memo,
    method: &str,
    path: &[&str],
) -> ApiResult<Outcome> {
    let subject = |name| settings::resolve_alias(request, name);
    let anywhere = |name| subject(name).map(|it| request.in_any_context(it));
    let scope = || request.scope(path.get(1).unwrap_or(&""));
    let version = VersionId::parse;
    match (method, path) {
        ("GET" | "POST", []) => reply(&json!({})),
        ("GET", ["contexts"]) => queries::contexts(request),
        ("DELETE", ["contexts", name]) => deletion::delete_context(request, name),
        ("GET", ["schemas"]) => queries::schemas(request),
        ("GET", ["schemas", "types"]) => reply(&["JSON", "PROTOBUF", "AVRO"]),
        ("GET", ["schemas", "ids", id]) => queries::by_id(request, id, false),
        ("GET", ["schemas", "ids", id, "schema"]) => queries::by_id(request, id, true),
        ("GET", ["schemas", "ids", id, "subjects"]) => queries::uses_of_id(request, id, false),
        ("GET", ["schemas", "ids", id, "versions"]) => queries::uses_of_id(request, id, true),
        ("GET", ["schemas", "guids", guid]) => queries::by_guid(request, guid, false),
        ("GET", ["schemas", "guids", guid, "ids"]) => queries::by_guid(request, guid, true),

        ("GET", ["subjects"]) => queries::subjects(request),
        ("POST", ["subjects", name]) => registration::look_up(request, memo, &anywhere(name)?),
        ("DELETE", ["subjects", name]) => deletion::delete_subject(request, &subject(name)?),
        ("GET", ["subjects", name, "metadata"]) => queries::with_metadata(request, &subject(name)?),
        ("GET", ["subjects", name, "versions"]) => queries::versions(request, &subject(name)?),
        ("POST", ["subjects", name, "versions"]) => {
            registration::register(request, memo, &subject(name)?)
        }
        ("GET", ["subjects", name, "versions", id]) => {
            queries::version(request, &anywhere(name)?, version(id)?, false)
        }
        ("GET", ["subjects", name, "versions", id, "schema"]) => {
            queries::version(request, &anywhere(name)?, version(id)?, true)
        }
        ("GET", ["subjects", name, "versions", id, "referencedby"]) => {
            queries::referenced_by(request, &subject(name)?, version(id)?)
        }
        ("DELETE", ["subjects", name, "versions", id]) => {
            deletion::delete_version(request, &subject(name)?, version(id)?)
        }
        ("POST", ["compatibility", "subjects", name, "versions"]) => {
            registration::check(request, memo, &subject(name)?, None)
        }
        ("POST", ["compatibility", "subjects", name, "versions", id]) => {
            registration::check(request, memo, &subject(name)?, Some(version(id)?))
        }

        ("GET", ["config"] | ["config", _]) => settings::get_config(request, &scope()?),
        ("PUT", ["config"] | ["config", _]) => settings::put_config(request, &scope()?),
        ("DELETE", ["config"] | ["config", _]) => settings::delete_config(request, &scope()?),
        ("GET", ["mode"] | ["mode", _]) => settings::get_mode(request, &scope()?),
        ("PUT", ["mode"] | ["mode", _]) => settings::put_mode(request, &scope()?),
        ("DELETE", ["mode"] | ["mode", _]) => settings::delete_mode(request, &scope()?),

        // Serializers ask for a topic's associations before they use its subject.
        ("GET", ["associations", "resources", ..]) => reply(&json!([])),
        ("GET", ["v1", "settings"]) => settings::list(request),
        ("GET", ["v1", "metadata", "id"]) => {
            let clusters = json!({ "kafka-cluster": ottla_base::namespace::cluster_id(request.caller.namespace(), &request.caller.context.cluster_id), "schema-registry-cluster": "ottla" });
            reply(&json!({ "scope": { "path": [], "clusters": clusters }, "id": "" }))
        }
        ("GET", ["v1", "metadata", "version"]) => {
            reply(&json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "" }))
        }

        (
            _,
            []
            | ["contexts" | "schemas" | "subjects" | "config" | "mode"]
            | ["subjects" | "config" | "mode", _]
            | ["schemas", "ids" | "guids", _]
            | ["subjects", _, "versions"]
            | ["subjects", _, "versions", _]
            | ["compatibility", "subjects", _, "versions", ..],
        ) => Err(ApiError::new(
            405,
            format!("This path does not support the method {method}."),
        )),
        _ => Err(ApiError::new(404, "The schema registry has no such path.")),
    }
}
