//! `ottla schema register` and `ottla schema check`.

use std::path::PathBuf;

use ottla_admin_client::registry::{Reference, RegisteredSchema, RegistryError, call, escape};
use ottla_cli_common::connect::{Connect, Failure, Format, setting};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_config::lenient;
use ottla_notation::value;
use ottla_notation::value::shown;
use serde::Deserialize;
use serde_json::{Value, json};

use super::common::{self, summary};
use super::schema_file::{self, TYPES};

/// The version of a reference that the registry replaces with the latest one.
const LATEST_VERSION: i32 = -1;
const INCOMPATIBLE: u32 = 40901;

#[derive(Debug, clap::Args)]
struct Candidate {
    /// The subject, such as TOPIC-value or TOPIC-key.
    #[arg(value_parser = common::subject)]
    subject: String,
    /// The file with the schema, or - for standard input.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// AVRO, PROTOBUF or JSON. By default it follows from the extension: .avsc, .proto or .json.
    #[arg(long = "type", value_name = "TYPE", value_parser = value::one_of(TYPES))]
    schema_type: Option<String>,
    /// A registered schema that this one uses; may be repeated. NAME is an Avro type's full name, a
    /// Protobuf import or a JSON Schema $ref. The default version is the latest.
    #[arg(short, long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
    /// Normalize the schema first, so that a different spelling is not a new version.
    #[arg(long)]
    normalize: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Register a schema as a subject's next version.
///
/// The schema must be compatible with the earlier versions. If the subject already has this schema,
/// prints that version and changes nothing.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema register orders-value order.avsc\n  ottla schema \
                  register orders-value order.proto --reference money.proto=money:2\n  ottla \
                  schema register orders-value --type json < order.schema"
)]
pub struct Args {
    #[command(flatten)]
    candidate: Candidate,
}

/// Check whether a schema is compatible with a subject, without registering it.
///
/// Applies the subject's compatibility level, and prints each reason for an incompatibility. Every
/// valid schema is compatible with a subject that has no versions.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema check orders-value order.avsc\n  ottla schema check \
                  orders-value order.avsc --version 1 --format json\n\nExit codes: 0 compatible, \
                  1 incompatible, invalid or not authorized, 2 invalid arguments, 3 no broker \
                  responded or the registry is unavailable, 4 --version does not exist."
)]
pub struct CheckArgs {
    #[command(flatten)]
    candidate: Candidate,
    /// Compare only with this version: a number, or latest.
    #[arg(long, value_parser = common::version)]
    version: Option<String>,
}

impl Candidate {
    fn body(&self) -> Result<Value, Failure> {
        let schema_type = self.schema_type.as_deref().or_else(|| schema_file::type_of(&self.file)).ok_or_else(|| {
            let why = "the schema type is unknown: pass --type, or a file that ends in .avsc, .proto or .json";
            Failure::Usage(why.to_owned())
        })?;
        let text = schema_file::read(&self.file)?;
        Ok(json!({"schemaType": schema_type, "schema": text, "references": self.reference}))
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let args = &args.candidate;
    let body = args.body()?;
    let mut registry = common::open(&args.connect).await?;
    let target = format!(
        "/subjects/{}/versions?normalize={}",
        escape(&args.subject),
        args.normalize
    );
    let registered = match call(&mut registry, "POST", &target, Some(&body)).await {
        Ok(registered) => RegisteredSchema {
            subject: args.subject.clone(),
            ..registered
        },
        Err(
            error @ RegistryError::Api {
                code: INCOMPATIBLE, ..
            },
        ) => {
            let fix = "change the schema, or the subject's level with `ottla schema config`";
            return Err(Failure::Rejected(format!("{error}\nottla: {fix}")));
        }
        Err(error) => return Err(error.into()),
    };

    if args.format == Format::Json {
        return print_json(&summary(&registered));
    }
    let row = [
        registered.subject,
        registered.version.to_string(),
        registered.id.to_string(),
    ];
    print_table(["SUBJECT", "VERSION", "ID"], &[row])
}

pub(super) async fn check(args: &CheckArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Verdict {
        is_compatible: bool,
        messages: Vec<String>,
    }
    let version = args
        .version
        .as_ref()
        .map(|it| format!("/{it}"))
        .unwrap_or_default();
    let args = &args.candidate;
    let body = args.body()?;
    let mut registry = common::open(&args.connect).await?;
    let (subject, normalize) = (escape(&args.subject), args.normalize);
    let target = format!(
        "/compatibility/subjects/{subject}/versions{version}?verbose=true&normalize={normalize}"
    );
    let Verdict {
        is_compatible,
        messages,
    } = call(&mut registry, "POST", &target, Some(&body)).await?;

    let subject = shown(&args.subject);
    let printed = match args.format {
        Format::Json => print_json(
            &json!({"subject": args.subject, "compatible": is_compatible, "reasons": messages}),
        ),
        Format::Table if is_compatible => print_text(&format!(
            "The schema is compatible with subject {subject}.\n"
        )),
        Format::Table => print_text(
            &messages
                .iter()
                .map(|it| shown(it) + "\n")
                .collect::<String>(),
        ),
    };
    match is_compatible {
        true => printed,
        false => Err(Failure::Rejected(format!(
            "the schema is not compatible with subject {subject}"
        ))),
    }
}

/// Parses `NAME=SUBJECT[:VERSION]`. The subject may itself contain colons.
fn reference(text: &str) -> Result<Reference, String> {
    let expected = || "expected NAME=SUBJECT or NAME=SUBJECT:VERSION".to_owned();
    let (name, rest) = setting(lenient::unquoted(text)).map_err(|_| expected())?;
    let is_version =
        |it: &str| it.eq_ignore_ascii_case(common::LATEST) || it.parse::<i64>().is_ok();
    let (subject, version) = match rest.rsplit_once(':').filter(|it| is_version(it.1)) {
        Some((subject, version)) => (
            subject,
            common::version(version)?.parse().unwrap_or(LATEST_VERSION),
        ),
        None => (rest.as_str(), LATEST_VERSION),
    };
    if subject.is_empty() {
        return Err(expected());
    }
    Ok(Reference {
        name,
        subject: subject.to_owned(),
        version,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_reference_has_an_optional_version_after_the_last_colon() {
        let parse = |text| {
            super::reference(text).map(|it| format!("{} {} {}", it.name, it.subject, it.version))
        };
        assert_eq!(parse("a/b.proto=b:2").unwrap(), "a/b.proto b 2");
        assert_eq!(
            parse("https://x/a=:.eu:b").unwrap(),
            "https://x/a :.eu:b -1"
        );
        assert_eq!(parse("a=b:7:latest").unwrap(), "a b:7 -1");
        for bad in ["a", "=b", "a=", "a=:1", "a=b:0"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
