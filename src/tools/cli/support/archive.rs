//! Collects the files of a support bundle. Every file is redacted when it is added.

use std::fs::File;
use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use ottla_notation::units::{in_units, now_ms};
use ottla_notation::value::shown;
use serde_json::Value;

use super::redact::Redactor;
use super::states::ERROR;

pub(super) struct Archive {
    redactor: Redactor,
    files: Vec<Part>,
    /// The items that could not be collected, each with the reason.
    missing: Vec<(String, String)>,
}

struct Part {
    name: String,
    about: String,
    content: String,
}

impl Archive {
    pub(super) const fn new(redactor: Redactor) -> Self {
        Self {
            redactor,
            files: Vec::new(),
            missing: Vec::new(),
        }
    }

    fn add(&mut self, name: &str, about: &str, content: Result<String, String>) {
        match content {
            Ok(content) => self.files.push(Part {
                name: name.to_owned(),
                about: about.to_owned(),
                content,
            }),
            Err(why) => self.record_missing(name, &why),
        }
    }

    pub(super) fn record_missing(&mut self, name: &str, why: &str) {
        self.missing
            .push((name.to_owned(), shown(&self.redactor.text(why))));
    }

    pub(super) fn text(&mut self, name: &str, about: &str, text: Result<String, String>) {
        self.add(name, about, text.map(|text| self.redactor.text(&text)));
    }

    pub(super) fn log(&mut self, name: &str, about: &str, log: Result<String, String>) {
        self.add(name, about, log.map(|log| self.redactor.log(&log)));
    }

    pub(super) fn json(&mut self, name: &str, about: &str, mut json: Result<Value, String>) {
        if let Ok(json) = &mut json {
            if let Some(why) = first_error(json) {
                self.record_missing(&format!("part of {name}"), why);
            }
            self.redactor.json(json);
        }
        self.add(name, about, json.map(|json| format!("{json:#}\n")));
    }

    /// Returns a listing of the bundle's files and of the items that could not be collected.
    pub(super) fn contents(&self) -> String {
        let width = self
            .files
            .iter()
            .map(|part| part.name.len())
            .max()
            .unwrap_or(0);
        let line = |Part {
                        name,
                        about,
                        content,
                    }: &Part| {
            format!(
                "  {name:<width$}  {:>10}  {about}\n",
                in_units(content.len() as u64)
            )
        };
        let mut text = "Contents:\n".to_owned() + &self.files.iter().map(line).collect::<String>();
        if !self.missing.is_empty() {
            text += "\nCould not be collected:\n";
            text.extend(
                self.missing
                    .iter()
                    .map(|(name, why)| format!("  {name}: {why}\n")),
            );
        }
        text
    }

    /// Writes a gzipped tar archive with all files and a `contents.txt` listing under `directory`.
    pub(super) fn write(&self, directory: &str, file: &File) -> io::Result<()> {
        let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let contents = self.contents();
        let files = self
            .files
            .iter()
            .map(|part| (part.name.as_str(), &part.content));
        for (name, content) in [("contents.txt", &contents)].into_iter().chain(files) {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(now_ms().unsigned_abs() / 1000);
            tar.append_data(
                &mut header,
                format!("{directory}/{name}"),
                content.as_bytes(),
            )?;
        }
        tar.into_inner()?.finish()?.sync_all()
    }
}

fn first_error(json: &Value) -> Option<&str> {
    match json {
        Value::Array(items) => items.iter().find_map(first_error),
        Value::Object(fields) => fields
            .get(ERROR)
            .and_then(Value::as_str)
            .or_else(|| fields.values().find_map(first_error)),
        _ => None,
    }
}
