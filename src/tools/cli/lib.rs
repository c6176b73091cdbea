//! The command line: one module for each subcommand, with its `Args` and a `run` that returns an
//! [`Exit`].
//!
//! A command's result goes to stdout, everything else to stderr. Scripts rely on the exit codes of
//! [`Exit`].

#[cfg(feature = "jemalloc")]
mod allocator;
mod certificates;
pub mod cluster;
pub mod completion;
pub mod config;
pub mod data_dir;
mod descriptors;
mod destructive;
pub mod dev;
pub mod doctor;
mod host;
mod link_profiles;
pub mod logging;
pub mod man;
mod peer_client;
pub mod probe;
pub mod repair;
mod safe_stop;
pub mod serve;
mod spellings;
pub mod support;
mod tables;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_cli_common::connect::{Failure, finish};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_client_commands::hints::Hints;
use ottla_client_commands::{
    acl, apply, broker, consume, group, link, migrate, partition, produce, profile, queue, quota,
    schema, table, tenant, top, topic, txn, user, view,
};

/// A distributed event-streaming broker that speaks the Apache Kafka protocol.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::Args),
    Dev(dev::Args),
    Cluster(cluster::Args),
    Broker(broker::Args),
    Topic(topic::Args),
    Partition(partition::Args),
    Group(group::Args),
    Queue(queue::Args),
    Schema(schema::Args),
    Txn(txn::Args),
    User(user::Args),
    Acl(acl::Args),
    Quota(quota::Args),
    Apply(apply::Args),
    Produce(Box<produce::Args>),
    Consume(Box<consume::Args>),
    Top(top::Args),
    Migrate(migrate::Args),
    Link(link::Args),
    Table(table::Args),
    Tenant(Box<tenant::Args>),
    View(view::Args),
    Bench(ottla_bench::Args),
    Profile(profile::Args),
    Config(config::Args),
    Doctor(doctor::Args),
    Support(support::Args),
    Repair(repair::Args),
    Probe(probe::Args),
    Completion(completion::Args),
    Man(man::Args),
    /// Print the version of this program.
    Version,
}

/// Enables lenient value parsing for all arguments of the command and its subcommands.
fn with_lenient_parsing(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|argument| match argument.get_action().takes_values() {
        true => ottla_cli_common::arguments::with_lenient_parsing(argument),
        false => argument,
    });
    command.mut_subcommands(with_lenient_parsing)
}

/// Escapes control characters in a clap error. clap echoes rejected values verbatim, and a script
/// may pass in a name chosen by a client.
fn with_escaped_values(mut error: clap::Error) -> clap::Error {
    use clap::error::{ContextKind, ContextValue};
    for kind in [
        ContextKind::InvalidValue,
        ContextKind::InvalidArg,
        ContextKind::InvalidSubcommand,
    ] {
        if let Some(ContextValue::String(text)) = error.get(kind) {
            error.insert(
                kind,
                ContextValue::String(ottla_base::printable::shown(text)),
            );
        }
    }
    error
}

fn parse(version: &'static str, arguments: &[OsString]) -> Result<(Cli, Hints), clap::Error> {
    let mut command = with_lenient_parsing(Cli::command().version(version));
    let arguments = spellings::translate(&command, arguments);
    let matches = command.try_get_matches_from_mut(arguments)?;
    destructive::reject_escaped_dry_run(&command, &matches)?;
    Ok((
        Cli::from_arg_matches(&matches)?,
        Hints::of(&command, &matches),
    ))
}

/// Returns whether the error is about a config's value. That counts as a rejection, whether the
/// command or the broker finds it.
fn is_invalid_config(error: &clap::Error) -> bool {
    use clap::error::{ContextKind, ContextValue, ErrorKind};
    use ottla_cli_common::connect::{config, setting};
    let Some(ContextValue::String(text)) = error.get(ContextKind::InvalidValue) else {
        return false;
    };
    error.kind() == ErrorKind::ValueValidation && setting(text).is_ok() && config(text).is_err()
}

/// Parses the arguments and runs the selected command. The first argument is the program name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    run_with_version(env!("CARGO_PKG_VERSION"), arguments)
}

impl Command {
    /// Returns whether the command would give a wrong answer if it saw only one tenant's partitions.
    const fn is_about_the_whole_cluster(&self) -> bool {
        matches!(
            self,
            Self::Cluster(_)
                | Self::Broker(_)
                | Self::Partition(_)
                | Self::Txn(_)
                | Self::Doctor(_)
                | Self::Support(_)
                | Self::Repair(_)
        )
    }
}

/// Like [`run`], with the text that `--version` prints. The binary passes it in, so that a new
/// commit does not rebuild this crate.
pub fn run_with_version(
    version: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let (cli, hints) = match parse(version, &arguments) {
        Ok(parsed) => parsed,
        Err(error) => {
            // clap reports --help and --version as errors that print to stdout. A closed pipe is
            // not a failure.
            let error = with_escaped_values(destructive::without_escape_tip(error));
            let printed = error.print();
            if !error.use_stderr() {
                return finish(printed.map_err(Failure::stdout)).into();
            }
            if let Some(cause) = ottla_cli_common::arguments::lookalike(&arguments) {
                notice!("\n{}", ottla_notation::value::shown(&cause));
            }
            if is_invalid_config(&error) {
                return Exit::Failed.into();
            }
            return Exit::Usage.into();
        }
    };

    hints.before();
    if cli.command.is_about_the_whole_cluster() {
        ottla_client::all_tenants::ask();
    }
    let exit = match cli.command {
        Command::Serve(args) => serve::run(&args),
        Command::Dev(args) => dev::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::Broker(args) => broker::run(&args),
        Command::Topic(args) => topic::run(&args),
        Command::Partition(args) => partition::run(&args),
        Command::Group(args) => group::run(&args),
        Command::Queue(args) => queue::run(&args),
        Command::Schema(args) => schema::run(&args),
        Command::Txn(args) => txn::run(&args),
        Command::User(args) => user::run(&args),
        Command::Acl(args) => acl::run(&args),
        Command::Quota(args) => quota::run(&args),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Link(args) => link::run(&args),
        Command::Table(args) => table::run(&args),
        Command::Tenant(args) => tenant::run(&args),
        Command::View(args) => view::run(&args),
        Command::Apply(args) => apply::run(&args),
        Command::Migrate(args) => migrate::run(&args),
        Command::Bench(args) => ottla_bench::run(&args),
        Command::Profile(args) => profile::run(&args),
        Command::Config(args) => config::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Support(args) => support::run(&args),
        Command::Repair(args) => repair::run(&args),
        Command::Probe(args) => probe::run(&args),
        Command::Completion(args) => completion::run(&args, Cli::command()),
        Command::Man(args) => man::run(&args, Cli::command()),
        Command::Version => finish(print_text(&format!("ottla {version}\n"))),
    };
    hints.after(exit);
    exit.into()
}

#[cfg(test)]
mod typed_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_definition_passes_claps_consistency_checks() {
        with_lenient_parsing(Cli::command()).debug_assert();
    }

    #[test]
    fn a_negative_number_is_parsed_as_a_value_and_not_as_a_flag() {
        let parsed = |arguments: &str| {
            with_lenient_parsing(Cli::command())
                .try_get_matches_from(arguments.split(' '))
                .map_err(|error| error.kind())
        };
        assert!(parsed("ottla topic create t --partitions -1 --replication-factor -1").is_ok());
        assert_eq!(
            parsed("ottla consume t --num -1").err(),
            Some(clap::error::ErrorKind::ValueValidation)
        );
        assert!(parsed("ottla consume t --offset -5").is_ok());
    }
}
