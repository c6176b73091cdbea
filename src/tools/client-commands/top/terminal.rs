//! A full-screen view on the terminal, which is restored when the view is dropped.

use std::future::pending;
use std::io::{self, Read};

use ottla_cli_common::connect::Failure;
use ottla_cli_common::output::print_text;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use crate::stop::StopSignals;

/// Switches to the alternate screen, hides the cursor and turns off line wrapping, so that names
/// with double-width characters cannot scroll the screen.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[2K";
/// q, Ctrl-C, Ctrl-D and Ctrl-\.
const QUIT_KEYS: &[u8] = b"qQ\x03\x04\x1c";
/// The columns and rows of a terminal that does not report its size.
const DEFAULT_SIZE: (usize, usize) = (80, 24);

pub(super) enum Event {
    Key(u8),
    Resized,
    Quit,
}

pub(super) struct Terminal {
    /// `None` if standard input is not a terminal.
    keyboard: Option<Keyboard>,
    stop: StopSignals,
    resized: Signal,
}

impl Terminal {
    pub(super) fn open() -> Result<Self, Failure> {
        // Signals are caught first, so that none can end the process with the terminal changed.
        let stop = StopSignals::new()?;
        let resized = signal(SignalKind::window_change()).map_err(|source| Failure::Io {
            what: "signals",
            source,
        })?;
        let terminal = Self {
            keyboard: Keyboard::open().ok(),
            stop,
            resized,
        };
        print_text(ENTER)?;
        Ok(terminal)
    }

    /// Returns the number of columns and rows.
    pub(super) fn size(&self) -> (usize, usize) {
        let size = tcgetwinsize(io::stdout()).ok();
        size.filter(|it| it.ws_col > 0 && it.ws_row > 0)
            .map_or(DEFAULT_SIZE, |it| (it.ws_col.into(), it.ws_row.into()))
    }

    /// Overwrites the screen line by line. Clearing it first would flicker.
    pub(super) fn draw(&self, lines: &[String]) -> Result<(), Failure> {
        let text = lines.join(&format!("\n{CLEAR_LINE}"));
        print_text(&format!("{HOME}{CLEAR_LINE}{text}"))
    }

    /// Waits for the next event. It is safe to cancel.
    pub(super) async fn next_event(&mut self) -> Event {
        let key = async {
            match &mut self.keyboard {
                Some(keyboard) => keyboard.keys.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.stop.requested() => Event::Quit,
            key = key => match key {
                Some(key) if !QUIT_KEYS.contains(&key) => Event::Key(key),
                _ => Event::Quit,
            },
            _ = self.resized.recv() => Event::Resized,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = print_text(LEAVE);
    }
}

/// Standard input, read key by key and without echo.
struct Keyboard {
    /// Closed when the terminal is gone.
    keys: mpsc::Receiver<u8>,
    original: Termios,
}

impl Keyboard {
    fn open() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut modes = original.clone();
        // Without ISIG, Ctrl-Z cannot hand a changed terminal to the shell.
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;

        let (sender, keys) = mpsc::channel(1);
        let keyboard = Self { keys, original };
        // The runtime would wait at exit for a read of `tokio::io::stdin`, but not for this thread.
        std::thread::Builder::new().spawn(move || {
            let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
            keys.try_for_each(|key| sender.blocking_send(key))
        })?;
        Ok(keyboard)
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.original);
    }
}
