//! `ottla profile ...`: saves connection settings under a name.

use clap::Subcommand;
use ottla_cli_common::connect::{self, Connect, Failure, Format};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::login::{Login, Profile, ProfileName, Profiles};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use serde_json::{Value, json};

/// Manage named profiles: the addresses and credentials of clusters.
///
/// A command uses the profile in --profile or OTTLA_PROFILE. Without those, and without --brokers
/// and OTTLA_BROKERS, it uses the current profile. Profiles are stored in
/// $XDG_CONFIG_HOME/ottla/profiles, by default under ~/.config.
///
/// OTTLA_BROKERS and OTTLA_PASSWORD override a profile, with a warning. A destructive command
/// refuses to run if OTTLA_BROKERS leads to another cluster than --profile.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla profile create prod --brokers kafka-1:9093 --tls-ca ca.pem \
                  --user ann --password-file ann.txt\n  ottla profile create test --profile \
                  client.properties\n  ottla topic list --profile test\n  ottla profile use prod"
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Save the connection flags as a profile.
    ///
    /// The profile contains the password, and the paths of certificates, keys and tokens. With
    /// --profile, it starts as a copy of that profile or file. No broker is contacted.
    Create(Box<CreateArgs>),
    /// List the profiles.
    List {
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Select the current profile.
    Use {
        /// The profile.
        #[arg(required_unless_present = "none")]
        name: Option<ProfileName>,
        /// Select no profile.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Show the settings of a profile, and the variables that override them. The password is hidden.
    Show {
        /// The profile (default: the current one).
        name: Option<ProfileName>,
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Delete a profile.
    Delete {
        /// The profile.
        name: ProfileName,
    },
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("timeout", |argument| argument.hide(true)))]
struct CreateArgs {
    /// The name: letters, digits, '-' and '_'.
    name: ProfileName,
    /// Also select it as the current profile.
    #[arg(long = "use")]
    select: bool,
    /// Replace an existing profile with this name.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connect: Connect,
}

/// Runs `ottla profile ...`.
pub fn run(args: &Args) -> Exit {
    let profiles = Profiles::of_user().map_err(Failure::Usage);
    connect::finish(profiles.and_then(|profiles| match &args.command {
        Command::Create(args) => create(&profiles, args),
        Command::List { format } => list(&profiles, *format),
        Command::Use { name, .. } => select(&profiles, name.as_ref()),
        Command::Show { name, format } => show(&profiles, name.as_ref(), *format),
        Command::Delete { name } => delete(&profiles, name),
    }))
}

fn create(profiles: &Profiles, args: &CreateArgs) -> Result<(), Failure> {
    let name = &args.name;
    if !args.force && profiles.file(name).exists() {
        return Err(Failure::Rejected(format!(
            "profile {name} already exists; pass --force to replace it"
        )));
    }
    let properties = args.connect.to_properties()?;
    profiles
        .save(name, &properties)
        .map_err(Failure::Rejected)?;
    if args.select {
        return select(profiles, Some(name));
    }
    print_text(&format!(
        "Saved profile {name}. Use it with `--profile {name}`, or run `ottla profile use {name}`.\n"
    ))
}

fn select(profiles: &Profiles, name: Option<&ProfileName>) -> Result<(), Failure> {
    if let Some(name) = name {
        profiles.find(name).map_err(Failure::NotFound)?;
    }
    profiles.set_current(name).map_err(Failure::Rejected)?;
    warn_of_overrides();
    match name {
        Some(name) => print_text(&format!("The current profile is {name}.\n")),
        None => print_text("There is no current profile.\n"),
    }
}

fn describe(name: &ProfileName, is_current: bool, settings: &[(&str, String)]) -> Value {
    let mut object = json!({"name": name.to_string(), "current": is_current});
    for (key, value) in settings {
        object[key.replace('-', "_")] = json!(value);
    }
    object
}

fn warn_of_overrides() {
    for variable in ["OTTLA_BROKERS", "OTTLA_PROFILE"] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            notice!("ottla: {variable} is set, and overrides the current profile in this shell");
        }
    }
}

fn list(profiles: &Profiles, format: Format) -> Result<(), Failure> {
    let current = profiles.current().map_err(Failure::Rejected)?;
    if current.is_some() {
        warn_of_overrides();
    }
    let mut all = Vec::new();
    for name in profiles.names().map_err(Failure::Rejected)? {
        // One unreadable profile must not hide the others.
        let profile = Profile::read(&profiles.file(&name)).unwrap_or_else(|why| {
            notice!("ottla: {why}");
            Profile::default()
        });
        all.push(describe(
            &name,
            current.as_ref() == Some(&name),
            &profile.settings(),
        ));
    }
    if format == Format::Json {
        return print_json(&json!({ "profiles": all }));
    }

    let row = |profile: &Value| {
        let text = |key: &str| profile[key].as_str().unwrap_or("-").to_owned();
        let mark = if profile["current"] == true { "*" } else { "" };
        [
            text("name"),
            text("brokers"),
            text("security_protocol"),
            text("user"),
            mark.to_owned(),
        ]
    };
    print_table(
        ["PROFILE", "BROKERS", "PROTOCOL", "USER", "CURRENT"],
        &all.iter().map(row).collect::<Vec<_>>(),
    )
}

fn show(profiles: &Profiles, name: Option<&ProfileName>, format: Format) -> Result<(), Failure> {
    let current = profiles.current().map_err(Failure::Rejected)?;
    if name.is_none() {
        warn_of_overrides();
    }
    let name = name.or(current.as_ref()).ok_or_else(|| {
        Failure::NotFound("there is no current profile; `ottla profile list` shows all".to_owned())
    })?;
    let file = profiles.find(name).map_err(Failure::NotFound)?;
    let profile = Profile::read(&file).map_err(Failure::Rejected)?;
    let (mut settings, overrides) = (profile.settings(), Login::overrides(&profile));
    settings.push(("file", file.display().to_string()));
    if format == Format::Json {
        let mut object = describe(name, current.as_ref() == Some(name), &settings);
        object["overridden_by"] = overrides.into_iter().collect();
        return print_json(&object);
    }

    settings.insert(0, ("name", name.to_string()));
    let mut rows: Vec<_> = settings
        .into_iter()
        .map(|(key, value)| [key.to_owned(), value, String::new()])
        .collect();
    for (key, variable) in overrides {
        match rows.iter_mut().find(|row| row[0] == key) {
            Some(row) => row[2] = variable.to_owned(),
            None => rows.push([key, "-", variable].map(str::to_owned)),
        }
    }
    print_table(["SETTING", "VALUE", "OVERRIDDEN BY"], &rows)
}

fn delete(profiles: &Profiles, name: &ProfileName) -> Result<(), Failure> {
    profiles.find(name).map_err(Failure::NotFound)?;
    match profiles.delete(name).map_err(Failure::Rejected)? {
        true => print_text(&format!(
            "Deleted profile {name}. There is no current profile now.\n"
        )),
        false => print_text(&format!("Deleted profile {name}.\n")),
    }
}
