//! `ottla cluster certs`.

use std::path::{Path, PathBuf};

use ottla_cli_common::connect::{DEFAULT_PORT, Failure};
use ottla_cli_common::output::print_text;
use ottla_config::{HostPort, lenient};
use ottla_notation::value;
use ottla_notation::value::shell_quote;
use ottla_security::tls::server_name;

use crate::certificates::{CA_DAYS, CertificateDirectory, DAYS, LOCAL_HOSTS};

/// Generate a CA, broker and client certificates, and a password for the admin user.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster certs --dir certs\n  ottla cluster certs --dir certs \
                  --broker 1=kafka-1.example.com,10.0.0.1 --broker 2=kafka-2.example.com\n  ottla \
                  cluster certs --dir certs --client billing\n\nRunning the command again issues \
                  new certificates from the same CA; brokers load them without a restart. With \
                  only --dir, it renews the certificates of all brokers. ca.key, ca.crt, \
                  admin.password and admin.properties are never replaced."
)]
pub struct Args {
    /// The output directory. Keep it private: anyone who can read ca.key can issue certificates.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// A broker id and the host names and addresses that clients use to reach the broker; may be
    /// repeated. Default for a new directory: 1=localhost,127.0.0.1.
    #[arg(long, value_name = "ID=HOSTS", num_args = 1.., value_parser = broker)]
    broker: Vec<(i32, Vec<String>)>,
    /// Issue a client certificate with the subject CN=NAME; may be repeated.
    #[arg(long, value_name = "NAME", num_args = 1.., value_parser = client)]
    client: Vec<String>,
    /// The validity period of the certificates, in days.
    #[arg(long, default_value_t = DAYS, value_parser = value::number(1, CA_DAYS))]
    days: u16,
}

fn broker(text: &str) -> Result<(i32, Vec<String>), String> {
    let (id, hosts) = lenient::unquoted(text)
        .split_once('=')
        .ok_or("expected ID=HOST, like 1=kafka-1.example.com")?;
    let host = |host: &str| {
        let host = host.trim_matches(['[', ']']);
        let checked = server_name(host.strip_prefix("*.").unwrap_or(host));
        checked
            .map(|_| host.to_owned())
            .map_err(|why| format!("{why}; certificate host names do not include a port"))
    };
    match lenient::list(hosts)
        .into_iter()
        .map(host)
        .collect::<Result<Vec<_>, _>>()?
    {
        none if none.is_empty() => Err("expected a host after the =".to_owned()),
        hosts => Ok((value::number(0, i32::MAX)(id)?, hosts)),
    }
}

fn client(text: &str) -> Result<String, String> {
    let name = value::user(text)?;
    match name.contains(['/', '=', ',']) {
        true => Err(
            "expected a name without '/', '=' or ',': the CN= prefix is added automatically"
                .to_owned(),
        ),
        false => Ok(name),
    }
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let is_repeated = |id: &i32| args.broker.iter().filter(|(other, _)| other == id).count() > 1;
    if let Some(id) = args.broker.iter().map(|(id, _)| *id).find(is_repeated) {
        return Err(Failure::Usage(format!(
            "broker {id} is specified twice: separate its hosts with commas"
        )));
    }
    print_text(
        &generate_certificates(args).map_err(|problem| Failure::Data {
            what: "generating certificates".to_owned(),
            problem,
        })?,
    )
}

/// Writes the certificates and the admin profile, and returns the setup instructions to print.
fn generate_certificates(args: &Args) -> Result<String, String> {
    let (directory, mut brokers) = (CertificateDirectory::open(&args.dir)?, args.broker.clone());
    if brokers.is_empty() {
        brokers = match directory.brokers()? {
            none if none.is_empty() => vec![(1, LOCAL_HOSTS.map(str::to_owned).to_vec())],
            known if args.client.is_empty() => known,
            _ => Vec::new(),
        };
    }

    let toml = |prefix: &str, path: &Path| toml::Value::from(format!("{prefix}{}", path.display()));
    let mut text = String::new();
    for (id, hosts) in &brokers {
        directory.broker(*id, hosts, args.days)?;
        text += &format!(
            "# Broker {id}, for {}. Copy this directory and the password file to the broker, and \
             add to its configuration:\nkafka.protocol = \"SASL_SSL\"\ntls.dir = \
             {}\nsecurity.admin_password = {}\n\n",
            hosts.join(", "),
            toml("", &directory.broker_dir(*id)),
            toml("file:", &directory.password_file()),
        );
    }
    for name in &args.client {
        let files = directory.client(name, args.days)?;
        text += &format!(
            "# Client {name}, ACL principal User:CN={name}: tls.crt, tls.key and ca.crt in {}\n\n",
            files.display()
        );
    }

    if !directory.profile().exists() {
        let first_names = brokers
            .iter()
            .filter_map(|(_, hosts)| hosts.iter().find(|host| !host.starts_with('*')));
        let addresses: Vec<String> = first_names
            .map(|host| HostPort::new(host, DEFAULT_PORT).to_string())
            .collect();
        directory.write_profile(&addresses.join(","))?;
    }
    let profile = shell_quote(&directory.profile().to_string_lossy());
    Ok(text
        + &format!(
            "# To run commands as admin (check the ports in the profile's bootstrap.servers):\n#   \
         export OTTLA_PROFILE={profile}\n"
        ))
}
