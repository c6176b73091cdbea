//! `ottla completion SHELL`: prints a shell completion script to stdout.

use clap_complete::Shell;
use ottla_cli_common::connect::finish;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::print_product;

/// Print a shell completion script.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ottla completion bash > \
                        ~/.local/share/bash-completion/completions/ottla")]
pub struct Args {
    /// The shell to generate the script for.
    shell: Shell,
}

/// Prints the completion script for `command`.
pub fn run(args: &Args, mut command: clap::Command) -> Exit {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "ottla", &mut script);
    finish(print_product(&String::from_utf8_lossy(&script)))
}
