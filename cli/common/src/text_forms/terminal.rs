//! The width of the terminal. Sentences are wrapped for a terminal, but not for a pipe or a file.
//!
//! The program measures once, at its start. Unit tests never do, so they pass wherever their own output goes.

use std::io;
use std::os::fd::AsFd;
use std::sync::OnceLock;

use super::wrap::LINE_WIDTH;

/// The widths of the output streams, in characters. `None` for a stream that is not a terminal.
#[derive(Debug, Clone, Copy, Default)]
pub struct Widths {
    pub stdout: Option<usize>,
    pub stderr: Option<usize>,
}

static WIDTHS: OnceLock<Widths> = OnceLock::new();

/// Makes all later output fit the terminal.
pub fn measure() {
    let _ = WIDTHS.set(Widths { stdout: width_of(io::stdout()), stderr: width_of(io::stderr()) });
}

pub fn widths() -> Widths {
    WIDTHS.get().copied().unwrap_or_default()
}

/// The width for text that is also wrapped in a pipe, because it is only for people.
pub fn text_width() -> usize {
    widths().stdout.unwrap_or(LINE_WIDTH)
}

fn width_of(stream: impl AsFd) -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(stream).ok()?;
    // A terminal without a window, as in a CI job, reports no size.
    Some(if size.ws_col == 0 { LINE_WIDTH } else { size.ws_col.into() })
}
