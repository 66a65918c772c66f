//! Commands on a narrow terminal: their output, and their questions.

#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::Child;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{self, OpenptFlags};
use rustix::termios::{self, Winsize};

use super::console::Console;
use crate::test_env::{REPOSITORY, TAG};

const COLUMNS: u16 = 80;

/// Opens a terminal of [`COLUMNS`] columns. Returns the end that shows the output, and the end for a program.
pub(super) fn open_terminal() -> (File, File) {
    let screen = pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    pty::unlockpt(&screen).unwrap();
    termios::tcsetwinsize(&screen, Winsize { ws_row: 24, ws_col: COLUMNS, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    let path = pty::ptsname(&screen, Vec::new()).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let terminal = rustix::fs::open(path.as_c_str(), flags, Mode::empty()).unwrap();
    (screen.into(), terminal.into())
}

/// Starts a command on a terminal. Also returns the other end of the terminal.
fn start_on_terminal(console: &Console, line: &str) -> (Child, File) {
    let (screen, terminal) = open_terminal();
    let arguments: Vec<&str> = line.split(' ').collect();
    let mut command = console.with_test_environment(console.command(&arguments));
    // A dumb terminal gets no progress bars.
    command.env("NO_COLOR", "1").env("TERM", "dumb");
    command.stdin(terminal.try_clone().unwrap()).stderr(terminal.try_clone().unwrap()).stdout(terminal);
    (command.spawn().unwrap(), screen)
}

/// Confirms a command's question after `meanwhile` has run, and declines any further one. Returns what it then shows.
fn confirm_late(console: &Console, line: &str, meanwhile: impl FnOnce()) -> String {
    let (mut child, mut screen) = start_on_terminal(console, line);
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"[y/N]") {
        let mut byte = [0];
        screen.read_exact(&mut byte).unwrap_or_else(|_| panic!("{line}: {}", String::from_utf8_lossy(&bytes)));
        bytes.extend(byte);
    }

    meanwhile();
    screen.write_all(b"y\nn\n").unwrap();
    bytes.clear();
    let _ = screen.read_to_end(&mut bytes);
    let shown = String::from_utf8(bytes).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");

    assert!(!child.wait().unwrap().success(), "{line}: {shown}");
    shown
}

/// Runs a command on a terminal, and returns what the terminal shows.
fn on_terminal(console: &Console, line: &str) -> String {
    let (mut child, mut screen) = start_on_terminal(console, line);

    // Reading ends with an error once the command has closed the terminal.
    let mut bytes = Vec::new();
    let _ = screen.read_to_end(&mut bytes);
    let shown = String::from_utf8(bytes).unwrap().replace('\r', "");

    assert!(child.wait().unwrap().success(), "{line}:\n{shown}");
    shown
}

#[tokio::test(flavor = "multi_thread")]
async fn everyday_commands_fit_into_80_columns() {
    let console = Console::new().await;
    let image = format!("{REPOSITORY}:{TAG}");
    let long_text = "a long text ".repeat(12);
    console.env.pull(&console.roadstead, TAG).await;
    console.env.get(&console.roadstead, "manifests/missing").await;
    console.env.until_recorded(&console.roadstead).await;
    console.does(&["rule", "create", "warn **", "--reason", long_text.trim(), "--yes"]);
    console.does(&["registry", "create", "ci", "--description", long_text.trim()]);
    console.install("docker", "exit 1");

    for line in [
        "status",
        "doctor",
        "why",
        "audit",
        "image list",
        &format!("image who {image}"),
        &format!("image history {image}"),
        &format!("image explain {image}"),
        "image recall --list",
        "token list",
        "rule list",
        "upstream list",
        "upstream show local",
        "registry list",
        "team list",
        "sign-in list",
        "usage savings",
        "usage adoption",
        "cache list",
        "check status",
        "--help",
        "audit -h",
        "why --help",
        "rule create --help",
    ] {
        let shown = on_terminal(&console, line);
        assert!(shown.lines().all(|row| row.chars().count() <= usize::from(COLUMNS)), "{line}:\n{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_keep_their_shape_and_files_are_never_wrapped() {
    let console = Console::new().await;
    let long_name = "a".repeat(60);
    console.does(&["registry", "create", "ci", "--description", "a long text ".repeat(12).trim()]);
    for name in ["one", "two", &long_name] {
        console.does(&["registry", "create", name]);
    }

    let shown = on_terminal(&console, "registry list");

    assert_eq!(shown, console.does(&["registry", "list"]));
    assert_eq!(shown.lines().count(), 6, "{shown}");
    for row in shown.lines() {
        assert_eq!(row.len() > usize::from(COLUMNS), row.contains(&long_name), "{shown}");
    }
    assert_eq!(on_terminal(&console, "export"), console.does(&["export"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_long_help_says_how_to_reach_the_server() {
    let console = Console::new().await;
    let (short, long) = (console.does(&["token", "-h"]), console.does(&["token", "--help"]));
    for part in ["--token-file", "ROADSTEAD_URL", "Exit codes"] {
        assert!(long.contains(part) && !short.contains(part), "{part}:\n{short}\n{long}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_keeps_its_image_and_leaves_out_what_is_normal() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.until(|| console.does(&["audit"]).contains("pulled")).await;
    assert!(!on_terminal(&console, "audit").to_lowercase().contains("result"));

    console.env.get(&console.roadstead, "manifests/missing").await;
    console.until(|| console.does(&["audit"]).contains("not found")).await;
    let failures = on_terminal(&console, "why");
    assert!(failures.contains(":missing") && !failures.contains("RESULT"), "{failures}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_applies_only_to_the_state_that_was_shown() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.env.until_recorded(&console.roadstead).await;
    let run = |line: &str| drop(console.does(&line.split(' ').collect::<Vec<_>>()));
    let name = console.env.full_name(REPOSITORY);
    let recall =
        |digit: &str| run(&format!("image recall {name}@sha256:{} --reason poisoned --force", digit.repeat(64)));

    let pin = || run(&format!("image pin {REPOSITORY}:{TAG} {} --reason certified", console.env.image.digest()));
    let shown = confirm_late(&console, "upstream purge local", pin);
    assert!(shown.contains("is pinned to"), "{shown}");

    recall("1");
    let shown = confirm_late(&console, "image accept demo", || recall("2"));
    assert!(shown.contains("is still held"), "{shown}");

    run("registry create ci");
    let shown =
        confirm_late(&console, "registry delete ci", || run("upstream create new http://127.0.0.1:1 --registry ci"));
    assert!(shown.contains("`new` will also be deleted"), "{shown}");

    console.env.write("rules.toml", "[[group]]\npath = 'default'\nrules = []");
    console.does(&["rule", "create", "deny **/old"]);
    let shown =
        confirm_late(&console, "apply -f rules.toml", || drop(console.does(&["rule", "create", "deny **/new"])));
    assert!(shown.contains("has changed since the plan was shown"), "{shown}");
}
