//! The pictures in `docs/images`, which `cargo xtask pictures` takes again. They show the demo.

use roadstead_testkit::{Sandbox, repository, roadstead_program};

#[test]
fn the_pages_of_the_demo() {
    let sandbox = Sandbox::new();
    sandbox.set("ROADSTEAD_BIN", roadstead_program());
    sandbox.set("TMPDIR", sandbox.path(""));
    let demo = sandbox.start("demo", "roadstead-loadtest demo");
    let exports = demo.printed_line("  export ");
    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    sandbox.run(&format!("{exports}; node '{}'", repository("tests/e2e/browser/pictures.js").display()));
}
