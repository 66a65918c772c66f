//! The table of faults, with the answer to the client, the stored content and the upstream requests for each. Each
//! entry is a test. `docs/developers/faults.md` is generated from the entries, so that tests and documentation match.

mod blobs;
mod bodies;
mod clients;
mod manifests;
mod runner;
mod storage;
mod tokens;

use std::fmt::Write as _;
use std::path::Path;

use runner::DocumentedFault;

/// Creates one test for each entry of a part of the table.
macro_rules! lines {
    ($title:literal, $($name:ident => $fault:expr,)+) => {
        /// The entries as text for the documentation.
        pub(super) fn documented_faults() -> (&'static str, Vec<super::runner::DocumentedFault>) {
            ($title, vec![$($fault.line(stringify!($name))),+])
        }

        $(
            #[tokio::test]
            async fn $name() {
                $fault.play().await;
            }
        )+
    };
}
pub(crate) use lines;

const HEAD: &str = "# Faults\n\n\
    This page lists the upstream, storage and client faults that a gateway is tested against. Each row shows what \
    the client gets, whether the content is stored, and how many requests reach the upstream. The last column names \
    the test in `gateway/tests/it/faults/`. `cargo xtask golden` generates this page from those tests, and a test \
    fails if the page is out of date.\n\n\
    Unless a row says otherwise, the layer is 9,000,000 bytes long and the store is a directory. \"Cut\" means that \
    the gateway aborts the connection, so that the client can tell that the body is incomplete.\n\n\
    Every test also checks recovery. It removes the fault and advances the clock, after which the same gateway must \
    serve the complete content: from the cache if it was stored, and otherwise by downloading it again. No task or \
    temporary file may remain after the gateway has drained, and a restarted gateway must serve the content too.\n\n\
    Upstream faults that affect this layer are tested a second time with a bucket, a disk tier, and an upstream that \
    is slow enough for the download to switch to parallel ranges. Only the number of requests may differ.\n";

fn page() -> String {
    let mut page = HEAD.to_owned();
    for (title, lines) in [
        blobs::documented_faults(),
        manifests::documented_faults(),
        tokens::documented_faults(),
        storage::documented_faults(),
        clients::documented_faults(),
    ] {
        let _ = write!(page, "\n## {title}\n\n| Fault | Result for the client | Stored | Upstream requests | Test |\n");
        page.push_str("|---|---|---|---|---|\n");
        for DocumentedFault { test, fault, client, stored, requests } in lines {
            let _ = writeln!(page, "| {fault} | {client} | {stored} | {requests} | `{test}` |");
        }
    }
    page
}

#[test]
fn the_documentation_is_up_to_date() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/developers/faults.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&file, page()).unwrap();
    }
    let there = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        there == page(),
        "docs/developers/faults.md is not up to date; its first paragraph has the command that generates it"
    );
}
