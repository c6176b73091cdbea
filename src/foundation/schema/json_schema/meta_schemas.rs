//! The drafts' meta-schemas, which a schema can refer to without registering them.

use std::sync::LazyLock;

use referencing::meta;

use crate::json::Json;

static META_SCHEMAS: LazyLock<Vec<Json>> = LazyLock::new(|| {
    let all = [
        &meta::DRAFT4,
        &meta::DRAFT6,
        &meta::DRAFT7,
        &meta::DRAFT201909,
        &meta::DRAFT201909_APPLICATOR,
        &meta::DRAFT201909_CONTENT,
        &meta::DRAFT201909_CORE,
        &meta::DRAFT201909_FORMAT,
        &meta::DRAFT201909_META_DATA,
        &meta::DRAFT201909_VALIDATION,
        &meta::DRAFT202012,
        &meta::DRAFT202012_CORE,
        &meta::DRAFT202012_APPLICATOR,
        &meta::DRAFT202012_UNEVALUATED,
        &meta::DRAFT202012_VALIDATION,
        &meta::DRAFT202012_META_DATA,
        &meta::DRAFT202012_FORMAT_ANNOTATION,
        &meta::DRAFT202012_FORMAT_ASSERTION,
        &meta::DRAFT202012_CONTENT,
    ];
    all.iter()
        .filter_map(|it| Json::parse(&it.to_string()).ok())
        .collect()
});

/// Returns a meta-schema and its own URI. People write both `http` and `https` for each draft.
pub(super) fn find(uri: &str) -> Option<(&'static str, &'static Json)> {
    fn path(uri: &str) -> Option<&str> {
        let rest = uri.strip_prefix("https").or(uri.strip_prefix("http"))?;
        rest.strip_prefix("://json-schema.org/")
    }
    let wanted = path(uri)?;
    META_SCHEMAS.iter().find_map(|json| {
        let id = json
            .get("$id")
            .or(json.get("id"))?
            .as_str()?
            .trim_end_matches('#');
        (path(id) == Some(wanted)).then_some((id, json))
    })
}
