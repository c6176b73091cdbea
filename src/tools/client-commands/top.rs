//! `ottla top`: shows the busiest topics, clients and groups.

mod layout;
mod snapshot;
mod terminal;

use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use ottla_cli_common::connect::{self, Connect, Failure, Format};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::Client;
use ottla_notation::{quantity, value};

use self::snapshot::Snapshot;
use self::terminal::{Event, Terminal};

/// The number of rows of each table in a snapshot.
const DEFAULT_LIMIT: usize = 10;
const KEYS: &str = "q quit   t topics   c clients   g groups   a all";

/// Show the busiest topics, clients, consumer groups and AMQP links, live.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla top\n  ottla top --once --limit 3\n  ottla top --format \
                  json\n\nOn a terminal, the view is refreshed until you press q or Ctrl-C. The keys \
                  t, c and g show only topics, clients or groups, and a shows all. Otherwise one \
                  snapshot is printed. Rates are averages over the last five seconds."
)]
pub struct Args {
    /// Print one snapshot, even on a terminal.
    #[arg(long)]
    once: bool,
    /// The time between refreshes.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = interval)]
    interval: Duration,
    /// The maximum number of rows in each table (default: 10, or what fits in the window).
    #[arg(short = 'n', long, value_name = "ROWS", value_parser = value::number(1_usize, 1_000_000))]
    limit: Option<usize>,
    /// Include internal topics.
    #[arg(short, long)]
    internal: bool,
    /// The output format. JSON is always one snapshot.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Parses a duration. As in `top` and `watch`, a number without a unit means seconds.
fn interval(text: &str) -> Result<Duration, String> {
    let text = ottla_config::lenient::unquoted(text);
    let ms = match text.parse::<f64>() {
        Ok(_) => quantity::parse_duration(&format!("{text}s"))?,
        Err(_) => quantity::parse_duration(text)?,
    };
    match ms {
        100..=3_600_000 => Ok(Duration::from_millis(ms.unsigned_abs())),
        _ => Err("expected an interval from 100ms to 1h".to_owned()),
    }
}

/// Runs `ottla top`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        let mut client = args.connect.client().await?;
        let snapshot = Snapshot::fetch(&mut client, args.internal).await?;
        let limit = args.limit.unwrap_or(DEFAULT_LIMIT);
        if args.format == Format::Json {
            return print_json(&snapshot.json(limit));
        }

        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        if args.once || is_dumb || !io::stdout().is_terminal() {
            return print_text(&layout::plain(&snapshot.summary(), &snapshot.tables(limit)));
        }
        Box::pin(watch(args, client, snapshot)).await
    })
}

/// Redraws the screen after each refresh, key and resize. While the cluster is unreachable, the last
/// snapshot stays on the screen with the error.
async fn watch(args: &Args, mut client: Client, mut snapshot: Snapshot) -> Result<(), Failure> {
    let mut terminal = Terminal::open()?;
    let (mut only, mut error) = (None, None);
    loop {
        let mut refresh = pin!(async {
            tokio::time::sleep(args.interval).await;
            Snapshot::fetch(&mut client, args.internal).await
        });
        let refreshed = loop {
            let (width, height) = terminal.size();
            let mut tables = snapshot.tables(args.limit.unwrap_or(height));
            if let Some(index) = only {
                tables = vec![tables.swap_remove(index)];
            }
            let mut summary = snapshot.summary();
            summary.extend(error.clone());
            terminal.draw(&layout::screen(&summary, &tables, KEYS, width, height))?;

            tokio::select! {
                biased;
                event = terminal.next_event() => match event {
                    Event::Quit => return Ok(()),
                    Event::Key(b'a') => only = None,
                    Event::Key(key) => only = b"tcg".iter().position(|it| *it == key).or(only),
                    Event::Resized => {}
                },
                refreshed = &mut refresh => break refreshed,
            }
        };
        match refreshed {
            Ok(latest) => (snapshot, error) = (latest, None),
            Err(Failure::Client(cause)) if !cause.is_retriable() => return Err(cause.into()),
            Err(failure) => error = Some(format!("Not up to date: {failure}")),
        }
    }
}
