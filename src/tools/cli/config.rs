//! `ottla config check FILE`, and the configuration loading that all commands share.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use clap::Subcommand;
use ottla_base::clock::{Clock, SystemClock};
use ottla_broker::check_audit;
use ottla_cli_common::arguments::normalize_path;
use ottla_cli_common::connect::finish;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_config::{
    Config, Flag, Problem, Problems, Secret, Sources, ValueOrigin, kafka_hint, lenient,
};
use ottla_net::{Network, TokioNetwork};
use ottla_security::Security;

/// Check configuration files.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Validate a configuration file.
    ///
    /// Loads the configuration as `ottla serve` does: the file, the environment, and the
    /// certificates and secrets that they refer to. Reports each error as
    /// `file:line: key: message`, and exits with 2 if there are any.
    #[command(after_help = "Example:\n  ottla config check config/ottla.toml")]
    Check {
        /// The configuration file to check.
        file: PathBuf,
        /// Check only the file itself, for example if it is meant for another machine.
        #[arg(long)]
        file_only: bool,
    },
}

/// An error in loading a configuration.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file cannot be read.
    #[error("{}: {source}", file.display())]
    Read {
        /// The path of the configuration file.
        file: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The configuration is invalid.
    #[error(transparent)]
    Wrong(#[from] Problems),
}

/// Loads the configuration from an optional file, the environment and the flags.
///
/// # Errors
/// Fails if the file cannot be read, or if the file, the environment or the flags contain an
/// invalid setting.
pub fn load(
    file: Option<&Path>,
    env: Vec<(String, String)>,
    flags: Vec<Flag>,
) -> Result<Config, LoadError> {
    let home = env
        .iter()
        .find(|(name, _)| name == "HOME")
        .map(|(_, home)| PathBuf::from(home));
    let text = file.map(read).transpose()?;
    let name = file
        .map(|file| file.display().to_string())
        .unwrap_or_default();
    let file = text.as_deref().map(|text| (name.as_str(), text));
    let mut config = Config::load(&Sources { file, env, flags })?;

    paths(&mut config).for_each(|path| *path = normalize_path(path, home.as_deref()));
    if let Some(jwks) = config
        .oauth
        .jwks
        .as_mut()
        .filter(|jwks| jwks.starts_with('~'))
    {
        *jwks = normalize_path(Path::new(jwks), home.as_deref())
            .display()
            .to_string();
    }
    Ok(config)
}

/// Returns all configuration values that are file or directory paths.
pub(super) fn paths(config: &mut Config) -> impl Iterator<Item = &mut PathBuf> {
    let (tls, admin) = (&mut config.tls, &mut config.admin);
    let secrets = [
        &mut config.security.admin_password,
        &mut admin.token,
        &mut admin.otlp_authorization,
        &mut config.storage.secret_key,
        &mut config.delegation_tokens.secret,
        &mut config.tables.catalog_token,
        &mut config.tables.catalog_credential,
    ];
    let secrets = secrets
        .into_iter()
        .flatten()
        .filter_map(|secret| match secret {
            Secret::File(path) => Some(path),
            Secret::Env(_) => None,
        });
    let optional = [
        &mut tls.dir,
        &mut tls.cert,
        &mut tls.key,
        &mut tls.ca,
        &mut config.audit.file,
        &mut config.storage.ca,
        &mut config.kerberos.keytab,
        &mut config.links.profiles_dir,
        &mut config.tables.catalog_ca,
    ];
    let listeners = config.kafka.listener_certificates.values_mut();
    let ports = [
        &mut config.kafka.certificate,
        &mut config.cluster.certificate,
        &mut admin.certificate,
    ];
    let of_ports = ports
        .into_iter()
        .chain(listeners)
        .flat_map(|it| [&mut it.cert, &mut it.key, &mut it.ca]);
    optional
        .into_iter()
        .chain(of_ports)
        .chain([&mut config.oauth.ca])
        .flatten()
        .chain(secrets)
        .chain([&mut config.broker.data_dir])
}

/// Returns the environment variables. Variables that are not valid UTF-8 are skipped, except for
/// `OTTLA_*` values, which are converted lossily so that [`load`] can report them.
#[must_use]
pub fn environment() -> Vec<(String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        let name = name.into_string().ok()?;
        let value = match name.starts_with("OTTLA_") {
            true => value.to_string_lossy().into_owned(),
            false => value.into_string().ok()?,
        };
        Some((name, value))
    };
    std::env::vars_os().filter_map(text).collect()
}

fn read(file: &Path) -> Result<String, LoadError> {
    let bytes = fs::read(file).map_err(|source| LoadError::Read {
        file: file.into(),
        source,
    })?;
    lenient::decode(&bytes).map_err(|lenient::TextDecodeError { line, what }| {
        let origin = ValueOrigin::File {
            name: file.display().to_string(),
            line,
        };
        Problems(vec![Problem {
            origin,
            key: String::new(),
            what,
            suggestion: None,
        }])
        .into()
    })
}

/// Reads the files that the configuration refers to, as broker startup does, but creates no files.
fn check_files(config: &Config) -> Result<(), String> {
    let (network, clock): (Arc<dyn Network>, Arc<dyn Clock>) =
        (Arc::new(TokioNetwork), Arc::new(SystemClock));
    Security::open(config, &network, &clock)?;
    ottla_bucket_backends::check_outside(&config.storage, &config.broker.data_dir)?;
    ottla_bucket_backends::open(&config.storage)?;
    check_audit(config)
}

/// Runs `ottla config ...`.
pub fn run(args: &Args) -> Exit {
    let Command::Check { file, file_only } = &args.command;
    let env = if *file_only {
        Vec::new()
    } else {
        environment()
    };
    if let Some(hint) = kafka_hint(&env) {
        notice!("ottla: KAFKA_* environment variables are ignored: {hint}");
    }

    let checked = load(Some(file), env, Vec::new())
        .map_err(|error| error.to_string())
        .and_then(|config| {
            let of_files = if *file_only {
                Ok(())
            } else {
                check_files(&config)
            };
            of_files
                .map_err(|why| format!("{}: {why} (--file-only skips this check)", file.display()))
        });

    match checked {
        Ok(()) => finish(print_text(&format!("{}: ok\n", file.display()))),
        Err(error) => {
            notice!("{error}");
            Exit::Usage
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_include_the_path_of_the_config_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("mine.toml");
        fs::write(&file, "[kafka]\nlisten = 1\n").expect("the file is written");
        let error = load(Some(&file), Vec::new(), Vec::new())
            .expect_err("1 is not an address")
            .to_string();
        assert!(
            error.starts_with(&format!("{}:2: kafka.listen: ", file.display())),
            "{error}"
        );
        let error = load(Some(directory.path()), Vec::new(), Vec::new())
            .expect_err("a directory is not a file");
        assert!(matches!(error, LoadError::Read { .. }));
    }
    #[test]
    fn paths_are_expanded_and_trimmed_unless_the_literal_path_exists() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let file = home.path().join("mine.toml");
        fs::write(&file, "[broker]\ndata_dir = \"~/data\"\n").expect("the file is written");
        let env = |data_dir: &str| {
            let home = home.path().to_str().expect("a name in UTF-8");
            let all = [("HOME", home), ("OTTLA_BROKER_DATA_DIR", data_dir)];
            all.map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec()
        };
        let file = normalize_path(Path::new("~/mine.toml"), Some(home.path()));
        let data_dir = |env| {
            load(Some(&file), env, Vec::new())
                .expect("a valid config")
                .broker
                .data_dir
        };
        assert_eq!(data_dir(env("x")[..1].to_vec()), home.path().join("data"));
        assert_eq!(data_dir(env("\"/no/such\"\r")), Path::new("/no/such"));
        let odd = home.path().join("data ");
        fs::create_dir(&odd).expect("the directory is created");
        assert_eq!(data_dir(env(odd.to_str().expect("a name in UTF-8"))), odd);
    }

    #[test]
    fn a_tilde_in_certificate_and_secret_paths_expands_to_the_home_directory() {
        let env = [
            ("HOME", "/h"),
            ("OTTLA_TLS_DIR", "~/tls"),
            ("OTTLA_SECURITY_ADMIN_PASSWORD", "file:~/admin"),
        ];
        let env = env
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec();
        let config = load(None, env, Vec::new()).expect("a valid config");
        assert_eq!(config.tls.dir, Some("/h/tls".into()));
        assert_eq!(
            config.security.admin_password,
            Some(Secret::File("/h/admin".into()))
        );
    }

    #[test]
    fn a_non_utf_8_file_is_rejected_with_its_path_and_line_number() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("mine.toml");
        fs::write(&file, b"[cluster]\nname = \"K\xf6ln\"\n").expect("the file is written");
        let error = load(Some(&file), Vec::new(), Vec::new())
            .expect_err("the file is Latin-1")
            .to_string();
        assert!(
            error.starts_with(&format!(
                "{}:2: the text is not valid UTF-8",
                file.display()
            )),
            "{error}"
        );
    }
}
