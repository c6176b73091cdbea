//! `ottla man --dir DIR`: generates a man page for each command from its help text.

use std::path::PathBuf;
use std::{fs, io};

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;

/// Write a man page for each command.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  ottla man --dir ~/.local/share/man/man1\n  man ottla-topic-create"
)]
pub struct Args {
    /// The output directory, created if it is missing. Existing pages with the same names are
    /// overwritten.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

/// Writes the man pages of `command` and all its subcommands.
pub fn run(args: &Args, command: Command) -> Exit {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let written = fs::create_dir_all(&args.dir)
        .map_err(|error| {
            format!(
                "cannot create the directory {}: {error}",
                args.dir.display()
            )
        })
        .and_then(|()| write_pages(args, &command, None));
    match written {
        Ok(pages) => {
            notice!("wrote {pages} man pages to {}", args.dir.display());
            Exit::Done
        }
        Err(why) => {
            notice!("error: {why}");
            Exit::Failed
        }
    }
}

/// Writes the pages of `command` and its visible subcommands, and returns the number of pages.
fn write_pages(args: &Args, command: &Command, parent: Option<&str>) -> Result<usize, String> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let file = args.dir.join(format!("{name}.1"));
    page(command, parent)
        .and_then(|page| fs::write(&file, page))
        .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    let shown = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set());
    Ok(1 + shown
        .map(|inner| write_pages(args, inner, Some(name)))
        .sum::<Result<usize, String>>()?)
}

fn page(command: &Command, parent: Option<&str>) -> io::Result<Vec<u8>> {
    // clap_mangen would join the lines of the examples, so the `after_help` text is rendered
    // separately below.
    let man = Man::new(
        command
            .clone()
            .after_help(None::<&str>)
            .after_long_help(None::<&str>),
    );
    // Leave the date empty so that builds are reproducible. Without the quotes, the next field
    // would be read as the date.
    let man = man
        .date("\"\"")
        .source(concat!("ottla ", env!("CARGO_PKG_VERSION")))
        .manual("Ottla Manual");
    let mut page = Vec::new();
    man.render(&mut page)?;

    let mut rest = Roff::new();
    if let Some(help) = command.get_after_long_help().or(command.get_after_help()) {
        add_sections(&mut rest, &help.to_string());
    }
    add_environment(&mut rest, command);
    if let Some(parent) = parent {
        rest.control("SH", ["SEE ALSO"])
            .text([bold(parent), roman("(1)")]);
    }
    rest.to_writer(&mut page)?;
    Ok(page)
}

/// Converts the text after the options in `--help` into man page sections. Indented lines are
/// commands or tables, and are kept verbatim.
fn add_sections(roff: &mut Roff, help: &str) {
    let mut section = String::new();
    for paragraph in help.split("\n\n") {
        let (heading, body) = match (
            paragraph.strip_prefix("Exit codes:"),
            paragraph.split_once(":\n  "),
        ) {
            (Some(codes), _) => ("EXIT STATUS".to_owned(), codes.trim_start_matches(' ')),
            (None, Some((title, _))) if !title.contains(['\n', '.']) => {
                (heading(title), &paragraph[title.len() + 1..])
            }
            (None, _) => ("NOTES".to_owned(), paragraph),
        };
        match heading == section {
            true => roff.control("PP", []),
            false => roff.control("SH", [heading.as_str()]),
        };
        section = heading;

        let lines: Vec<&str> = body.lines().filter(|line| !line.is_empty()).collect();
        for run in lines.chunk_by(|one, next| one.starts_with(' ') == next.starts_with(' ')) {
            if run[0].starts_with(' ') {
                let lines: Vec<&str> = run
                    .iter()
                    .map(|line| line.strip_prefix("  ").unwrap_or(line))
                    .collect();
                roff.control("nf", [])
                    .text([roman(lines.join("\n"))])
                    .control("fi", []);
            } else {
                roff.text([roman(run.join("\n"))]);
            }
        }
    }
}

/// Converts a title to upper case, except for a flag in parentheses.
fn heading(title: &str) -> String {
    let (words, flag) = title.split_at(title.find('(').unwrap_or(title.len()));
    words.to_uppercase() + &flag.replace('-', "\\-")
}

fn add_environment(roff: &mut Roff, command: &Command) {
    let shown = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && !argument.is_hide_env_set());
    let variables = shown.filter_map(|argument| Some((argument.get_env()?, argument.get_long()?)));
    for (index, (variable, long)) in variables.enumerate() {
        if index == 0 {
            roff.control("SH", ["ENVIRONMENT"]);
        }
        roff.control("TP", [])
            .text([bold(variable.to_string_lossy())]);
        roff.text([
            roman("Used if "),
            bold(format!("--{long}")),
            roman(" is not given."),
        ]);
    }
}
