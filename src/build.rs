//! Sets `OTTLA_VERSION`, the text of `ottla --version`: the package version and, if known, the
//! commit.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    println!("cargo::rerun-if-env-changed=OTTLA_COMMIT");
    let version = env!("CARGO_PKG_VERSION");
    match commit() {
        Some(commit) => println!("cargo::rustc-env=OTTLA_VERSION={version} ({commit})"),
        None => println!("cargo::rustc-env=OTTLA_VERSION={version}"),
    }
}

fn commit() -> Option<String> {
    if let Ok(commit) = std::env::var("OTTLA_COMMIT") {
        return Some(commit);
    }
    // A source tarball may be unpacked inside an unrelated repository, so git is not asked then.
    if !Path::new(".git").exists() {
        return std::fs::read_to_string(".commit")
            .ok()
            .map(|commit| commit.trim().to_owned());
    }
    // The reflog of HEAD changes with every commit and checkout.
    if let Some(reflog) =
        git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|path| Path::new(path).exists())
    {
        println!("cargo::rerun-if-changed={reflog}");
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
