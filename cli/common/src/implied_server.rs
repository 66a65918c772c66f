//! Names the server before a change, if the user has not named it.
//!
//! After `roadstead login`, a command line no longer shows which server it goes to. A process talks to one server and has
//! one standard error, so the URL is kept here rather than passed to every prompt and request.

use std::sync::{Once, OnceLock};

use crate::exit::progress;

static URL: OnceLock<String> = OnceLock::new();
static ANNOUNCED: Once = Once::new();

/// Notes that this command uses the server of the last login.
pub fn set(url: String) {
    let _ = URL.set(url);
}

/// Prints the server, once, if it is implied. Call it before a change, and before asking the user to confirm one.
pub fn announce() {
    if let Some(url) = URL.get() {
        ANNOUNCED.call_once(|| progress(format_args!("Server: {url}")));
    }
}
