//! The TLS and SASL flags, and how they combine with a profile into credentials.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_client as client;
use ottla_client::{Credentials, read_secret};
use ottla_config::{Mechanism, Protocol};
use ottla_security::tls::profile_config;

use super::named::{self, ProfileName, Profiles};
use super::profile::Profile;
use crate::arguments::normalize_path;
use crate::source::{BROKERS, PASSWORD, PROFILE, Source, variable};
use ottla_notation::value;

const HEADING: &str = "TLS and authentication";

/// The TLS and authentication flags of a command.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Login {
    /// A profile saved with `ottla profile create`, or a Java or librdkafka client properties file.
    /// Flags override its settings. Defaults to OTTLA_PROFILE, or else to the current profile if no
    /// brokers are specified.
    #[arg(long, value_name = "NAME|FILE", alias = "command-config", help_heading = HEADING)]
    profile: Option<PathBuf>,
    /// Use TLS, and trust the CAs in this PEM file instead of the system's CAs.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    tls_ca: Option<PathBuf>,
    /// Use TLS, and present this client certificate (PEM).
    #[arg(long, value_name = "FILE", alias = "tls-cert", help_heading = HEADING)]
    cert: Option<PathBuf>,
    /// The certificate's private key (PEM).
    #[arg(long, value_name = "FILE", visible_alias = "key", help_heading = HEADING)]
    tls_key: Option<PathBuf>,
    /// Authenticate as this user.
    #[arg(long, value_name = "NAME", value_parser = value::user, help_heading = HEADING)]
    user: Option<String>,
    /// A file with the user's password. If omitted, the password is read from OTTLA_PASSWORD or the
    /// profile.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    password_file: Option<PathBuf>,
    /// Authenticate with the token in this file. The file is read again for each authentication.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    token_file: Option<PathBuf>,
    /// SCRAM-SHA-256 (the default), SCRAM-SHA-512, PLAIN or OAUTHBEARER.
    #[arg(long, value_parser = value::word(Mechanism::CLIENT_WORDS), help_heading = HEADING)]
    mechanism: Option<Mechanism>,
    /// PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. If omitted, it is inferred from the other flags
    /// and the profile.
    #[arg(long, value_name = "PROTOCOL", value_parser = value::word(Protocol::WORDS), help_heading = HEADING)]
    security_protocol: Option<Protocol>,
    /// Whether the password and the profile in the environment are meant for another cluster.
    #[arg(skip)]
    ignores_environment: bool,
}

/// Returns whether a path is a pipe or a device, which can be read only once.
fn is_stream(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|it| !it.is_file() && !it.is_dir())
}

impl Login {
    /// Returns the login for a command's second cluster, which must not be sent the first one's
    /// credentials.
    #[must_use]
    pub fn for_other_cluster(profile: Option<PathBuf>) -> Self {
        Self {
            profile,
            ignores_environment: true,
            ..Self::default()
        }
    }

    fn own_variable(&self, name: &str) -> Option<String> {
        variable(name).filter(|_| !self.ignores_environment)
    }

    /// Returns the value of `--profile` or `OTTLA_PROFILE`.
    fn given_profile(&self) -> Option<PathBuf> {
        let home = variable("HOME").map(PathBuf::from);
        self.profile.clone().or_else(|| {
            self.own_variable(PROFILE)
                .map(|path| normalize_path(Path::new(&path), home.as_deref()))
        })
    }

    /// Reads the profile in `--profile` or `OTTLA_PROFILE`, or returns an empty profile if there is
    /// none.
    pub fn profile(&self) -> Result<Profile, String> {
        let Some(given) = self.given_profile() else {
            return Ok(Profile::default());
        };
        let read = named::file_of(&given).and_then(|file| Profile::read(&file));
        let name = given.display().to_string();
        let (profile, source) = match self.profile {
            Some(_) => (read?, Source::Profile(name)),
            None => (
                read.map_err(|why| format!("{PROFILE}: {why}"))?,
                Source::ProfileInVariable(name),
            ),
        };
        Ok(Profile { source, ..profile })
    }

    /// Returns the source of each TLS and SASL setting that is specified and in use.
    pub(crate) fn sources(
        &self,
        profile: &Profile,
        scheme: Option<Protocol>,
    ) -> Vec<(&'static str, Source)> {
        let (has_tls, has_sasl) = self.layers(profile, scheme);
        let has_token = has_sasl && self.mechanism(profile) == Mechanism::OauthBearer;
        let has_password = has_sasl && !has_token;
        let saved = profile.settings();
        let source = |(name, is_used, has_flag): (&'static str, bool, bool)| {
            let source = match name {
                _ if !is_used => return None,
                _ if has_flag => Source::Flag,
                "password" if self.own_variable(PASSWORD).is_some() => Source::Variable(PASSWORD),
                "password" if self.saved_password(profile).is_none() => return None,
                _ if saved.iter().any(|it| it.0 == name) => profile.source.clone(),
                _ => return None,
            };
            Some((name, source))
        };
        let all = [
            ("security-protocol", true, self.security_protocol.is_some()),
            (
                "mechanism",
                has_sasl,
                self.mechanism.is_some() || self.token_file.is_some(),
            ),
            ("user", has_password, self.user.is_some()),
            ("password", has_password, self.password_file.is_some()),
            ("token-file", has_token, self.token_file.is_some()),
            ("tls-ca", has_tls, self.tls_ca.is_some()),
            ("cert", has_tls, self.cert.is_some()),
            ("tls-key", has_tls, self.tls_key.is_some()),
        ];
        all.into_iter().filter_map(source).collect()
    }

    /// Returns the settings that a command with only `--profile` takes from the environment, each
    /// with its variable.
    #[must_use]
    pub fn overrides(profile: &Profile) -> Vec<(&'static str, &'static str)> {
        let mut all = Vec::from_iter(variable(BROKERS).map(|_| ("brokers", BROKERS)));
        for (name, source) in Self::default().sources(profile, None) {
            if let Source::Variable(variable) = source {
                all.push((name, variable));
            }
        }
        all
    }

    /// Returns the profile's password, unless it is another user's.
    pub(crate) fn saved_password(&self, profile: &Profile) -> Option<String> {
        let users = self.user.as_ref().zip(profile.user.as_ref());
        profile
            .password
            .clone()
            .filter(|_| users.is_none_or(|(given, saved)| given == saved))
    }

    /// Returns the name of the current profile, unless another profile is specified.
    pub(crate) fn current_profile(&self) -> Result<Option<ProfileName>, String> {
        match Profiles::of_user() {
            Ok(all) if self.given_profile().is_none() && !self.ignores_environment => all.current(),
            _ => Ok(None),
        }
    }

    /// Returns whether `--tls-key` is given without `--cert`.
    #[must_use]
    pub fn has_key_without_cert(&self) -> bool {
        self.tls_key.is_some() && self.cert.is_none()
    }

    /// Returns the name of the user, if the command authenticates with a password.
    #[must_use]
    pub fn user_name<'a>(&'a self, profile: &'a Profile) -> Option<&'a str> {
        let (_, has_sasl) = self.layers(profile, None);
        let user = self.user.as_deref().or(profile.user.as_deref());
        user.filter(|_| has_sasl && self.token_file.is_none())
    }

    /// Returns whether the credentials can be read again, which those in a pipe cannot.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        let profile = self.given_profile();
        let files = [
            &profile,
            &self.tls_ca,
            &self.cert,
            &self.tls_key,
            &self.password_file,
            &self.token_file,
        ];
        !files.into_iter().flatten().any(|file| is_stream(file))
    }

    /// Returns `profile` with the flags and the environment applied to it. Fails if the result
    /// could not be used to connect.
    pub(crate) fn merged(
        &self,
        profile: &Profile,
        scheme: Option<Protocol>,
    ) -> Result<Profile, String> {
        let Credentials { tls, login } = self.credentials(profile, scheme)?;
        let layers = (tls.is_some(), login.is_some());
        let mut protocols = Protocol::WORDS.iter().map(|(_, protocol)| *protocol);
        let mut merged = Profile {
            protocol: protocols.find(|it| (it.has_tls(), it.has_sasl()) == layers),
            ..Profile::default()
        };
        if tls.is_some() {
            merged.ca = self.tls_ca.clone().or_else(|| profile.ca.clone());
            merged.cert = self.cert.clone().or_else(|| profile.cert.clone());
            merged.key = self.tls_key.clone().or_else(|| profile.key.clone());
            merged.skips_host_check = profile.skips_host_check;
        }
        if let Some(login) = login {
            merged.mechanism = Some(login.mechanism);
            merged.token_file = login.token_file;
            if merged.token_file.is_none() {
                (merged.user, merged.password) = (Some(login.user), Some(login.secret));
            }
        }
        Ok(merged)
    }

    /// Returns `--user` as the user that the command operates on. The command also authenticates as
    /// that user only if a password is supplied for it.
    pub fn take_subject(&mut self, profile: &Profile) -> Option<String> {
        let has_password = self.password_file.is_some()
            || (variable(PASSWORD).is_some() && profile.user.is_none());
        if has_password {
            self.user.clone()
        } else {
            self.user.take()
        }
    }

    /// Builds the credentials and reads the files they need. `scheme` is the protocol prefix of the
    /// broker addresses.
    pub fn credentials(
        &self,
        profile: &Profile,
        scheme: Option<Protocol>,
    ) -> Result<Credentials, String> {
        let (has_tls, has_sasl) = self.layers(profile, scheme);
        let tls = has_tls.then(|| self.tls(profile)).transpose()?;
        let login = has_sasl
            .then(|| self.sasl(profile, self.own_variable(PASSWORD)))
            .transpose()?;

        let is_meant =
            self.security_protocol.or(scheme).or(profile.protocol) == Some(Protocol::SaslPlaintext);
        match login.as_ref().map(|login| login.mechanism) {
            Some(open @ (Mechanism::Plain | Mechanism::OauthBearer)) if !has_tls && !is_meant => {
                Err(format!(
                    "{} would send its secret unencrypted: pass --tls-ca FILE or \
                     --security-protocol SASL_SSL, or SASL_PLAINTEXT if this is intended",
                    open.name()
                ))
            }
            _ => Ok(Credentials { tls, login }),
        }
    }

    /// Returns all passwords and tokens provided by the flags, the environment and the profile.
    pub fn secrets(&self) -> Vec<String> {
        // Read only regular files, because a pipe can be read only once.
        let profile = self
            .profile
            .as_ref()
            .is_none_or(|it| !is_stream(it))
            .then(|| self.profile().ok());
        let Profile {
            password,
            token_file,
            ..
        } = profile.flatten().unwrap_or_default();
        let files = [&self.password_file, &self.token_file, &token_file]
            .into_iter()
            .flatten()
            .filter(|it| it.is_file());
        files
            .flat_map(|file| read_secret(file))
            .chain(variable(PASSWORD))
            .chain(password)
            .collect()
    }

    /// Returns whether to use TLS and whether to use SASL. Any flag, address prefix or profile can
    /// enable them, but only `--security-protocol` can disable them.
    fn layers(&self, profile: &Profile, scheme: Option<Protocol>) -> (bool, bool) {
        let of = |protocol: Protocol| (protocol.has_tls(), protocol.has_sasl());
        let any = |paths: [&Option<PathBuf>; 3]| paths.iter().any(|path| path.is_some());
        let is_unusable = profile.unusable_ca.is_some() || profile.unusable_cert.is_some();
        let implied = (
            any([&profile.ca, &profile.cert, &profile.key]) || is_unusable,
            profile.user.is_some() || profile.mechanism.is_some(),
        );
        let (has_tls, has_sasl) = profile.protocol.map_or(implied, of);

        let (scheme_has_tls, scheme_has_sasl) = scheme.map(of).unwrap_or_default();
        let signs_in = self.user.is_some()
            || self.mechanism.is_some()
            || any([&self.password_file, &self.token_file, &None]);
        let speaks_tls = any([&self.tls_ca, &self.cert, &self.tls_key]);
        let all = (
            has_tls || scheme_has_tls || speaks_tls,
            has_sasl || scheme_has_sasl || signs_in,
        );
        self.security_protocol.map_or(all, of)
    }

    fn tls(&self, profile: &Profile) -> Result<Arc<rustls::ClientConfig>, String> {
        let unusable_ca = profile
            .unusable_ca
            .as_ref()
            .filter(|_| self.tls_ca.is_none());
        if let Some(why) = unusable_ca.or(profile
            .unusable_cert
            .as_ref()
            .filter(|_| self.cert.is_none()))
        {
            return Err(why.clone());
        }
        let own = match (&self.cert, &self.tls_key) {
            (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
            (Some(_), None) => {
                return Err("--cert needs its private key: --tls-key FILE".to_owned());
            }
            (None, key) => match (
                profile.cert.as_deref(),
                key.as_deref().or(profile.key.as_deref()),
            ) {
                (None, Some(_)) => {
                    return Err("a private key needs its certificate: --cert FILE".to_owned());
                }
                (cert, key) => cert.zip(key),
            },
        };
        profile_config(
            self.tls_ca.as_deref().or(profile.ca.as_deref()),
            own,
            !profile.skips_host_check,
        )
    }

    fn mechanism(&self, profile: &Profile) -> Mechanism {
        let of_profile = profile
            .mechanism
            .filter(|it| *it != Mechanism::OauthBearer || self.user.is_none());
        let by_token = self.token_file.as_ref().map(|_| Mechanism::OauthBearer);
        self.mechanism
            .or(by_token)
            .or(of_profile)
            .unwrap_or(Mechanism::ScramSha256)
    }

    fn sasl(
        &self,
        profile: &Profile,
        from_environment: Option<String>,
    ) -> Result<client::Login, String> {
        let mechanism = self.mechanism(profile);
        if mechanism == Mechanism::OauthBearer {
            let file = self.token_file.as_ref().or(profile.token_file.as_ref());
            let file =
                file.ok_or("OAUTHBEARER needs --token-file FILE: ottla does not fetch tokens")?;
            let (secret, token_file) = (read_secret(file)?, Some(file.clone()));
            return Ok(client::Login {
                mechanism,
                user: String::new(),
                secret,
                token_file,
            });
        }

        let user = self
            .user
            .clone()
            .or_else(|| profile.user.clone())
            .ok_or("SASL authentication needs --user NAME or --token-file FILE")?;
        let secret = self
            .password_file
            .as_deref()
            .map(read_secret)
            .transpose()?
            .or(from_environment)
            .or_else(|| self.saved_password(profile));
        let secret = secret.ok_or_else(|| {
            format!(
                "authenticating as {user} needs a password: pass --password-file FILE, or set \
                 {PASSWORD}. To specify the user that ACLs or quotas apply to, use --principal"
            )
        })?;
        Ok(client::Login {
            mechanism,
            user,
            secret,
            token_file: None,
        })
    }
}

#[cfg(test)]
mod tests;
