//! Keeps a mistyped flag from becoming one more name to delete. The confirmation of destructive
//! commands is in [`ottla_cli_common::consent`].

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

/// Removes clap's advice to put `--` before an unknown flag, unless the usage has a `--`. Following
/// it runs the command without the flag, which may have been meant as a safeguard.
pub(crate) fn without_escape_tip(mut error: clap::Error) -> clap::Error {
    let usage = error.get(ContextKind::Usage);
    if !usage.is_some_and(|it| it.to_string().contains(" -- "))
        && let Some(ContextValue::StyledStrs(mut tips)) = error.remove(ContextKind::Suggested)
    {
        tips.retain(|tip| !tip.to_string().contains("'-- "));
        if !tips.is_empty() {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
        }
    }
    error
}

fn has_dry_run(command: &Command) -> bool {
    command
        .get_arguments()
        .any(|it| it.get_long() == Some("dry-run"))
}

/// Rejects `NAME -- --dry-run`. A resource with that name can still be given on its own.
pub(crate) fn reject_escaped_dry_run(
    command: &Command,
    matches: &ArgMatches,
) -> Result<(), clap::Error> {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        return reject_escaped_dry_run(command, matches);
    }
    let positionals = command.get_positionals();
    let mut lists = positionals.filter_map(|it| matches.get_raw(it.get_id().as_str()));
    if has_dry_run(command) && lists.any(|mut it| it.len() > 1 && it.any(|it| it == "--dry-run")) {
        let why = "after '--', '--dry-run' is a name and not a flag: remove the '--'\n";
        return Err(clap::Error::raw(ErrorKind::UnknownArgument, why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::typed_tests::commands;

    /// Commands that can delete or skip records, or remove state that cannot be set again from what
    /// remains. Each line has a parent command and its subcommands.
    const DESTRUCTIVE: &str = "
        : apply repair
        acl: delete
        bench: produce latency transactions
        bench groups: commit heartbeat join fill crowd
        broker config: set delete
        cluster: accept-loss unsafe-recover remove upgrade verify restore erase finish-change
        cluster config: set delete
        group: reset delete delete-offsets import
        link: promote failover reverse rollback resync release delete
        queue: create config reset purge redrive
        quota: delete
        schema: delete import
        table: rebuild drop expire
        tenant: delete
        topic: delete alter trim compact import
        txn: abort
        user: create set delete
        view: delete";

    /// Commands that read, add, make a reversible change, or manage the user's local files.
    const HARMLESS: &str = "
        : serve produce consume top doctor probe completion man version
        acl: allow deny list why enforce
        bench: consume echo disk
        broker: list
        broker config: get
        broker logger: list set reset
        cluster: status info can-stop drain balance storage backup certs check-change
        cluster config: get
        cluster partitions: reassign reassignments cancel throttle move-leader elect-leaders
        config: check
        dev: kill stop start restart
        group: list describe members lag export
        link: create alter list describe pause resume verify
        migrate: check copy
        partition: reassign reassignments cancel throttle move-leader elect-leaders
        profile: create list use show delete
        queue: list describe work
        quota: set list
        schema: list get register check diff config export
        support: bundle
        table: list describe
        tenant: create alter list describe
        topic: create list describe add-partitions export
        txn: list describe
        user: list
        view: create accept list";

    fn paths(table: &str) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        for (parent, names) in table.lines().filter_map(|line| line.split_once(':')) {
            let path = |name| format!("{parent} {name}").trim().to_owned();
            paths.extend(names.split_whitespace().map(path));
        }
        paths
    }

    #[test]
    fn every_command_is_classified_and_the_destructive_ones_have_a_dry_run() {
        let (mut destructive, mut harmless) = (paths(DESTRUCTIVE), paths(HARMLESS));
        for (path, command) in commands(&crate::Cli::command(), &[]) {
            let path = path.join(" ");
            if destructive.remove(&path) {
                assert!(has_dry_run(&command), "`{path}` needs `Consent`");
            } else {
                assert!(harmless.remove(&path), "is `{path}` destructive?");
            }
        }
        assert_eq!(destructive.union(&harmless).next(), None, "no such command");
    }
}
