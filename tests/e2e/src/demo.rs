//! The demo in headless Chromium.

use roadstead_testkit::{Sandbox, repository, roadstead_program};

use crate::support::is_long;

/// Starts the demo, and runs a script from `browser` with its address and admin token.
pub(crate) fn visit(script: &str) {
    let sandbox = Sandbox::new();
    sandbox.set("ROADSTEAD_BIN", roadstead_program());
    sandbox.set("TMPDIR", sandbox.path(""));
    let demo = sandbox.start("demo", "roadstead-loadtest demo");
    let exports = demo.printed_line_after_progress("  export ");

    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let script = repository(&format!("tests/e2e/browser/{script}"));
    let length = if is_long() { "long" } else { "" };
    println!("{}", sandbox.run(&format!("{exports}; node '{}' {length}", script.display())));
}

#[test]
fn a_visitor_takes_the_tour_and_handles_the_incident() {
    visit("demo.js");
}
