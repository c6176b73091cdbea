//! Reads the connection and security settings from a Java or librdkafka client properties file.
//! Other keys are ignored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_admin_client::http_registry::RegistryProfile;
use ottla_config::{Mechanism, Protocol, lenient};

use super::properties::{escaped, jaas_options, properties, unescaped};
use crate::arguments::normalize_path;
use crate::source::Source;
use ottla_notation::value;

/// The settings from a client properties file. This type does not implement `Debug`, because it
/// holds a password.
#[derive(Default)]
pub struct Profile {
    /// The bootstrap addresses, unparsed.
    pub brokers: Option<String>,
    /// The cluster's schema registry, which only cluster links read.
    pub registry: Option<RegistryProfile>,
    /// How the profile was selected.
    pub(crate) source: Source,
    pub(super) protocol: Option<Protocol>,
    pub(super) mechanism: Option<Mechanism>,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) ca: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    /// Whether `ssl.endpoint.identification.algorithm` turns off the host name check.
    pub(super) skips_host_check: bool,
    /// The reason why the profile's CA cannot be used. It is not an error yet, because a flag may
    /// override the CA.
    pub(super) unusable_ca: Option<String>,
    /// The reason why the profile's certificate cannot be used. A flag may override the certificate
    /// too.
    pub(super) unusable_cert: Option<String>,
}

impl Profile {
    /// Reads a profile from a file. Errors never quote a value that may be a secret.
    pub fn read(file: &Path) -> Result<Self, String> {
        let within = |why: String| format!("profile {}: {why}", file.display());
        let bytes = std::fs::read(file).map_err(|error| within(error.to_string()))?;
        let mut profile =
            Self::parse(&bytes, file.parent().unwrap_or(Path::new(""))).map_err(within)?;
        profile.source = Source::Profile(file.display().to_string());
        Ok(profile)
    }

    /// Returns whether a broker must have a certificate from the profile's own CA, and prove that it
    /// knows the password.
    pub(crate) fn authenticates_cluster(&self) -> bool {
        self.protocol == Some(Protocol::SaslSsl)
            && self.ca.is_some()
            && !self.skips_host_check
            && matches!(
                self.mechanism,
                Some(Mechanism::ScramSha256 | Mechanism::ScramSha512)
            )
    }

    fn parse(bytes: &[u8], directory: &Path) -> Result<Self, String> {
        let text =
            lenient::decode(bytes).map_err(|error| format!("line {} is not UTF-8", error.line))?;
        let keys = ProfileProperties {
            all: properties(&text),
            directory,
        };
        if !keys.all.keys().any(|key| {
            ["bootstrap.", "metadata.", "security.", "sasl.", "ssl."]
                .iter()
                .any(|it| key.starts_with(it))
        }) {
            return Err(
                "the file has no client properties, like bootstrap.servers or security.protocol"
                    .to_owned(),
            );
        }

        let jaas = jaas_options(&keys.java("sasl.jaas.config").unwrap_or_default());
        let mut jaas =
            jaas.ok_or("sasl.jaas.config: a quote is not closed, or an option has no value")?;
        let (ca, unusable_ca) = keys.store("truststore", "ssl.ca.location", "--tls-ca");
        let (cert, unusable_cert) = keys.store(
            "keystore",
            "ssl.certificate.location",
            "--cert and --tls-key",
        );
        let token_url = keys.java("sasl.oauthbearer.token.endpoint.url");
        // A file that cannot be read counts as no password, because a flag may override it.
        let password_file = keys.plain("ottla.password.file");

        Ok(Self {
            brokers: keys
                .java("bootstrap.servers")
                .or_else(|| keys.java("metadata.broker.list")),
            source: Source::Default,
            registry: keys.registry(),
            protocol: keys.word("security.protocol", Protocol::WORDS)?,
            mechanism: keys
                .word("sasl.mechanism", Mechanism::CLIENT_WORDS)?
                .or(keys.word("sasl.mechanisms", Mechanism::CLIENT_WORDS)?),
            user: keys
                .plain("sasl.username")
                .or_else(|| jaas.remove("username")),
            password: (keys.plain("sasl.password"))
                .or_else(|| jaas.remove("password"))
                .or_else(|| ottla_client::read_secret(&keys.path(&password_file?)).ok()),
            token_file: token_url.and_then(|url| {
                Some(keys.path(url.strip_prefix("file://").or(url.strip_prefix("file:"))?))
            }),
            // Java's PEM keystore has the key and the certificate in one file.
            key: keys
                .plain("ssl.key.location")
                .map(|path| keys.path(&path))
                .or_else(|| cert.clone()),
            ca,
            cert,
            // The host name check is disabled by an empty value in Java, and by "none" in
            // librdkafka.
            skips_host_check: (keys.all.get("ssl.endpoint.identification.algorithm"))
                .is_some_and(|value| value.is_empty() || value.eq_ignore_ascii_case("none")),
            unusable_ca,
            unusable_cert,
        })
    }
}

impl Profile {
    /// Returns the settings that are present, by the names of their flags. The password is masked.
    #[must_use]
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|it| it.display().to_string());
        let all = [
            ("brokers", self.brokers.clone()),
            (
                "security-protocol",
                self.protocol.map(|it| it.name().to_owned()),
            ),
            ("mechanism", self.mechanism.map(|it| it.name().to_owned())),
            ("user", self.user.clone()),
            (
                "password",
                self.password.as_ref().map(|_| "(hidden)".to_owned()),
            ),
            ("token-file", path(&self.token_file)),
            ("tls-ca", path(&self.ca)),
            ("cert", path(&self.cert)),
            ("tls-key", path(&self.key)),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }

    /// Returns the profile as a properties file with absolute paths, including the password.
    pub(crate) fn to_properties(&self) -> Result<String, String> {
        let mut text = String::new();
        let mut set = |key: &str, value: &str| text.push_str(&format!("{key}={value}\n"));
        if let Some(brokers) = &self.brokers {
            set("bootstrap.servers", &escaped(brokers));
        }
        if let Some(protocol) = self.protocol {
            set("security.protocol", protocol.name());
        }
        if let Some(mechanism) = self.mechanism {
            set("sasl.mechanism", mechanism.name());
        }
        if let (Some(user), Some(password)) = (&self.user, &self.password) {
            let module = match self.mechanism {
                Some(Mechanism::Plain) => "plain.PlainLoginModule",
                _ => "scram.ScramLoginModule",
            };
            let [user, password] =
                [user, password].map(|it| it.replace('\\', r"\\").replace('"', r#"\""#));
            let jaas = format!(
                "org.apache.kafka.common.security.{module} required username=\"{user}\" password=\"{password}\";"
            );
            set("sasl.jaas.config", &escaped(&jaas));
        }
        if let Some(file) = &self.token_file {
            let url = format!("file://{}", storable_path(file)?);
            set("sasl.oauthbearer.token.endpoint.url", &escaped(&url));
        }
        if let Some(ca) = &self.ca {
            set("ssl.truststore.type", "PEM");
            set("ssl.truststore.location", &escaped(&storable_path(ca)?));
        }
        // Only librdkafka has keys for a certificate and a private key in separate files.
        if let (Some(cert), Some(key)) = (&self.cert, &self.key) {
            set("ssl.certificate.location", &storable_path(cert)?);
            set("ssl.key.location", &storable_path(key)?);
        }
        if self.skips_host_check {
            set("ssl.endpoint.identification.algorithm", "");
        }
        Ok(text)
    }
}

/// Returns the absolute path of a regular file, if a properties file can hold it without escapes.
fn storable_path(file: &Path) -> Result<String, String> {
    let absolute = std::path::absolute(file).ok().filter(|it| it.is_file());
    let text = absolute.as_deref().and_then(Path::to_str);
    let text = text.filter(|it| !it.contains(char::is_control) && !it.ends_with([' ', '\\']));
    text.map(str::to_owned).ok_or_else(|| {
        format!(
            "{}: a profile saves the path, so it must be a regular file with a printable name",
            file.display()
        )
    })
}

struct ProfileProperties<'a> {
    all: BTreeMap<String, String>,
    directory: &'a Path,
}

impl ProfileProperties<'_> {
    fn registry(&self) -> Option<RegistryProfile> {
        let prefixed = |key: &str| self.java(&format!("schema.registry.{key}"));
        let secret = |key: &str| prefixed(key).or_else(|| self.java(key));
        Some(RegistryProfile {
            url: prefixed("url")?,
            user_info: secret("basic.auth.user.info"),
            token: secret("bearer.auth.token"),
            ca: prefixed("ssl.truststore.location").map(|it| self.path(&it)),
            keystore: prefixed("ssl.keystore.location").map(|it| self.path(&it)),
        })
    }

    /// Returns the value of a librdkafka key. librdkafka treats backslashes literally.
    fn plain(&self, key: &str) -> Option<String> {
        self.all.get(key).filter(|value| !value.is_empty()).cloned()
    }

    fn java(&self, key: &str) -> Option<String> {
        self.plain(key).map(|value| unescaped(&value))
    }

    fn word<T: Copy + Sync>(
        &self,
        key: &str,
        words: &'static [(&'static str, T)],
    ) -> Result<Option<T>, String> {
        self.java(key)
            .map(|text| value::word(words)(&text).map_err(|why| format!("{key}: {why}")))
            .transpose()
    }

    /// Resolves a path. A relative path is looked up next to the profile first, and then in the
    /// working directory, where other clients look for it.
    fn path(&self, text: &str) -> PathBuf {
        let path = normalize_path(
            Path::new(text),
            std::env::var_os("HOME").map(PathBuf::from).as_deref(),
        );
        let beside = self.directory.join(&path);
        if beside.exists() { beside } else { path }
    }

    /// Returns the PEM file given by Java's `truststore` or `keystore` setting or by the equivalent
    /// librdkafka key, or the reason why it cannot be used.
    fn store(
        &self,
        store: &str,
        librdkafka: &str,
        flags: &str,
    ) -> (Option<PathBuf>, Option<String>) {
        // In librdkafka, "probe" selects the system's CAs.
        if let Some(path) = self.plain(librdkafka) {
            return ((path != "probe").then(|| self.path(&path)), None);
        }
        let Some(path) = self
            .java(&format!("ssl.{store}.location"))
            .map(|path| self.path(&path))
        else {
            let inline: &[&str] = match store {
                "truststore" => &["ssl.truststore.certificates", "ssl.ca.pem"],
                _ => &["ssl.keystore.certificate.chain", "ssl.certificate.pem"],
            };
            let inline = inline.iter().find(|key| self.plain(key).is_some());
            return (
                None,
                inline.map(|key| {
                    format!(
                        "the profile's {key} is not supported: save it to a file and pass {flags}"
                    )
                }),
            );
        };

        let (name, part) = (
            path.display(),
            if store == "truststore" {
                "-nokeys"
            } else {
                "-nodes"
            },
        );
        let to_pem = |from: &dyn std::fmt::Display| {
            format!("openssl pkcs12 -in {from} {part} -out {store}.pem")
        };
        let (kind, command) = match std::fs::read(&path).unwrap_or_default()[..] {
            [0xfe, 0xed, 0xfe, 0xed, ..] => {
                let to_pkcs12 = format!(
                    "keytool -importkeystore -srckeystore {name} -destkeystore {store}.p12 \
                     -deststoretype PKCS12"
                );
                (
                    "JKS",
                    format!("{to_pkcs12} && {}", to_pem(&format!("{store}.p12"))),
                )
            }
            [0x30, 0x80..=0x84, ..] => ("PKCS12", to_pem(&name)),
            _ => return (Some(path), None),
        };
        (
            None,
            Some(format!(
                "the profile's ssl.{store}.location is {kind}, but only PEM is supported. Convert \
                 the file, then set the result in the profile or pass it with {flags}:\n  \
                 {command}"
            )),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Profile, String> {
        Profile::parse(text.as_bytes(), Path::new("/nowhere"))
    }

    #[test]
    fn java_client_properties_with_a_bom_and_crlf_are_parsed() {
        let profile = parse(
            "\u{feff}bootstrap.servers=a\\:1,b\\:2\r\nsecurity.protocol = \
             SASL_SSL\r\nsasl.mechanism=SCRAM-SHA-512\r\nsasl.jaas.config=org.apache.kafka.common.\
             security.scram.ScramLoginModule required \\\r\n  username=\"ann\" \\\r\n  \
             password=\"s\\u00e9 \
             cret\";\r\nacks=all\r\nssl.truststore.location=/a/ca.pem\r\nssl.keystore.location=/a/\
             both.pem\r\n",
        )
        .unwrap();
        assert_eq!(profile.brokers.as_deref(), Some("a:1,b:2"));
        assert_eq!(
            (profile.protocol, profile.mechanism),
            (Some(Protocol::SaslSsl), Some(Mechanism::ScramSha512))
        );
        assert_eq!(
            (profile.user.as_deref(), profile.password.as_deref()),
            (Some("ann"), Some("sé cret"))
        );
        assert_eq!(
            [profile.ca, profile.cert, profile.key],
            ["/a/ca.pem", "/a/both.pem", "/a/both.pem"].map(|it| Some(it.into()))
        );
    }

    #[test]
    fn a_saved_password_survives_any_characters() {
        let saved = Profile {
            user: Some("a=n'n".to_owned()),
            password: Some(" p\\n\"; x=é\n#\\".to_owned()),
            ..Profile::default()
        };
        let read = parse(&saved.to_properties().unwrap()).unwrap();
        assert_eq!((read.user, read.password), (saved.user, saved.password));
    }

    #[test]
    fn librdkafka_properties_are_parsed_without_unescaping() {
        let text = "security.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\nsasl.username=ann\n\
                    sasl.password=a\\nb#\nssl.ca.location=probe\nssl.certificate.location=/c\n\
                    ssl.key.location=/k\n";
        let profile = parse(text).unwrap();
        assert_eq!(
            (profile.protocol, profile.mechanism),
            (Some(Protocol::SaslPlaintext), Some(Mechanism::Plain))
        );
        assert_eq!(profile.password.as_deref(), Some(r"a\nb#"));
        assert_eq!(
            [profile.ca, profile.cert, profile.key],
            [None, Some("/c".into()), Some("/k".into())]
        );
    }

    #[test]
    fn a_jks_or_pkcs12_store_is_reported_with_a_conversion_command() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a.jks"), [0xfe, 0xed, 0xfe, 0xed, 0]).unwrap();
        std::fs::write(directory.path().join("b.p12"), [0x30, 0x82, 0]).unwrap();
        let profile = Profile::parse(
            b"ssl.truststore.location=a.jks\nssl.keystore.location=b.p12",
            directory.path(),
        )
        .unwrap();
        assert!(
            profile
                .unusable_ca
                .unwrap()
                .contains("keytool -importkeystore")
        );
        assert!(
            profile
                .unusable_cert
                .unwrap()
                .ends_with("b.p12 -nodes -out keystore.pem")
        );
    }

    #[test]
    fn errors_name_the_key_without_leaking_the_value() {
        for (text, named) in [
            (
                "sasl.jaas.config=M required password=\"hunter2;",
                "sasl.jaas.config",
            ),
            (
                "sasl.mechanism=GSSAPI\\\nsasl.password=hunter2",
                "sasl.mechanism: expected one of PLAIN",
            ),
            ("hunter2\n", "no client properties"),
        ] {
            let error = parse(text).err().unwrap();
            assert!(
                error.contains(named) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
