//! `ottla man --dir DIR`: a man page for each command, made from its help.

use std::path::PathBuf;
use std::{fs, io};

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::exit::Exit;

/// Write a man page for each command.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ottla man --dir ~/.local/share/man/man1\n  man ottla-topic-create")]
pub struct Args {
    /// Where the pages go. It is made if it is missing; pages of the same names are replaced.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

/// Writes the pages of `command` and of all commands below it.
pub fn run(args: &Args, command: Command) -> Exit {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let written = fs::create_dir_all(&args.dir)
        .map_err(|error| format!("cannot make the directory {}: {error}", args.dir.display()))
        .and_then(|()| write_pages(args, &command, None));
    match written {
        Ok(pages) => {
            eprintln!("wrote {pages} man pages to {}", args.dir.display());
            Exit::Done
        }
        Err(why) => {
            eprintln!("error: {why}");
            Exit::Failed
        }
    }
}

/// Returns how many pages were written.
fn write_pages(args: &Args, command: &Command, parent: Option<&str>) -> Result<usize, String> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let file = args.dir.join(format!("{name}.1"));
    page(command, parent)
        .and_then(|page| fs::write(&file, page))
        .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    let shown = command.get_subcommands().filter(|inner| !inner.is_hide_set());
    Ok(1 + shown.map(|inner| write_pages(args, inner, Some(name))).sum::<Result<usize, String>>()?)
}

fn page(command: &Command, parent: Option<&str>) -> io::Result<Vec<u8>> {
    // The library would run the lines of examples together, so it does not get them.
    let man = Man::new(command.clone().after_help(None::<&str>).after_long_help(None::<&str>));
    // No date, so that two builds give the same pages. Without the quotes the next field would take its place.
    let man = man.date("\"\"").source(concat!("ottla ", env!("CARGO_PKG_VERSION"))).manual("Ottla Manual");
    let mut page = Vec::new();
    man.render(&mut page)?;

    let mut rest = Roff::new();
    if let Some(help) = command.get_after_long_help().or(command.get_after_help()) {
        add_sections(&mut rest, &help.to_string());
    }
    add_environment(&mut rest, command);
    if let Some(parent) = parent {
        rest.control("SH", ["SEE ALSO"]).text([bold(parent), roman("(1)")]);
    }
    rest.to_writer(&mut page)?;
    Ok(page)
}

/// Makes sections of what follows the options in `--help`. Indented lines are commands or tables, and stay as they are.
fn add_sections(roff: &mut Roff, help: &str) {
    let mut section = String::new();
    for paragraph in help.split("\n\n") {
        let (heading, body) = match (paragraph.strip_prefix("Exit codes:"), paragraph.split_once(":\n  ")) {
            (Some(codes), _) => ("EXIT STATUS".to_owned(), codes.trim_start_matches(' ')),
            (None, Some((title, _))) if !title.contains(['\n', '.']) => (heading(title), &paragraph[title.len() + 1..]),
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
                let lines: Vec<&str> = run.iter().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
                roff.control("nf", []).text([roman(lines.join("\n"))]).control("fi", []);
            } else {
                roff.text([roman(run.join("\n"))]);
            }
        }
    }
}

/// A title in capitals, but for a flag in brackets.
fn heading(title: &str) -> String {
    let (words, flag) = title.split_at(title.find('(').unwrap_or(title.len()));
    words.to_uppercase() + &flag.replace('-', "\\-")
}

fn add_environment(roff: &mut Roff, command: &Command) {
    let shown = command.get_arguments().filter(|argument| !argument.is_hide_set() && !argument.is_hide_env_set());
    let variables = shown.filter_map(|argument| Some((argument.get_env()?, argument.get_long()?)));
    for (index, (variable, long)) in variables.enumerate() {
        if index == 0 {
            roff.control("SH", ["ENVIRONMENT"]);
        }
        roff.control("TP", []).text([bold(variable.to_string_lossy())]);
        roff.text([roman("Used if "), bold(format!("--{long}")), roman(" is not given.")]);
    }
}
