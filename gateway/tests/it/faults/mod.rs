//! The table of faults, with the answer to the client, the stored content and the upstream requests for each. Each
//! entry is a test. `docs/developers/faults.md` is generated from the entries, so that tests and documentation match.

mod blobs;
mod bodies;
mod clients;
mod manifests;
mod play;
mod storage;
mod tokens;

use std::fmt::Write as _;
use std::path::Path;

use play::DocumentedFault;

/// Creates one test for each entry of a part of the table.
macro_rules! lines {
    ($title:literal, $($name:ident => $fault:expr,)+) => {
        /// The entries as text for the documentation.
        pub(super) fn documented_faults() -> (&'static str, Vec<super::play::DocumentedFault>) {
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
    Upstream, storage and client faults, with the result for the client, whether the content is stored, and \
    the number of upstream requests. Each line is a test in `gateway/tests/it/faults/`; its name is in the \
    last column. This page is generated from the tests by `cargo xtask golden`, \
    and a test fails if it is not up to date.\n\n\
    After each test the fault is removed and the clock advances. The same gateway then has to serve the \
    content completely: without the upstream if the content was stored, otherwise by a new download. After a \
    drain no task and no temporary file may be left, and a restarted gateway has to serve the content too. \
    Unless stated otherwise, the layer has 9,000,000 bytes and the store is a directory. \"cut\" means that \
    the connection is aborted, so that the client detects an incomplete body.\n\n\
    Upstream faults of such a layer are tested a second time, with a bucket, a disk tier, and an upstream so slow that \
    the download continues by several connections. Only the number of requests may differ.\n";

fn page() -> String {
    let mut page = HEAD.to_owned();
    for (title, lines) in [
        blobs::documented_faults(),
        manifests::documented_faults(),
        tokens::documented_faults(),
        storage::documented_faults(),
        clients::documented_faults(),
    ] {
        let _ = write!(page, "\n## {title}\n\n| fault | result for the client | stored | upstream requests | test |\n");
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
