//! `apply` changes everything that a file declares, or nothing.

use std::fmt::Write as _;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::console::{Console, said};
use crate::test_env::TAG;

const APPLY: [&str; 4] = ["apply", "-f", "roadstead.toml", "--yes"];

/// Adds an upstream for each team to the registry `all`. `settings` may refer to the team's name as `TEAM`.
fn teams(count: usize, settings: &str) -> String {
    let (mut text, mut names) = (String::new(), "'local'".to_owned());
    for team in (0..count).map(|number| format!("team{number}")) {
        let settings = settings.replace("TEAM", &team);
        writeln!(text, "[[upstream]]\nname = '{team}'\nurl = 'http://127.0.0.1:1/v2/{team}'\n{settings}").unwrap();
        write!(names, ", '{team}'").unwrap();
    }
    format!("{text}[[registry]]\nname = 'all'\nupstreams = [{names}]\n")
}

/// Starts a proxy for the server, and returns its URL. It breaks each connection after `limit` bytes from the client.
async fn breaking_proxy(console: &Console, limit: u64) -> String {
    let server = console.roadstead.url.trim_start_matches("http://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());

    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut responses, mut to_server) = TcpStream::connect(&server).await.unwrap().into_split();
            let (requests, mut to_client) = client.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
            tokio::spawn(async move {
                let _ = tokio::io::copy(&mut requests.take(limit), &mut to_server).await;
                to_server.shutdown().await
            });
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_on_upstreams_leaves_out_those_that_are_not_searched() {
    let console = Console::new().await;

    for settings in ["host_only = true", "host_only = false\nowns = ['TEAM/**']"] {
        console.env.write("roadstead.toml", &teams(100, settings));
        console.does(&APPLY);
        assert_eq!(console.does(&APPLY), "Nothing to do.\n");
    }
    console.env.pull(&console.roadstead, TAG).await;

    console.env.write("roadstead.toml", &teams(0, ""));
    console.does(&[&APPLY[..], &["--prune"]].concat());
    assert_eq!(console.json(&["upstream", "list"]).as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_file_that_is_refused_changes_nothing() {
    let console = Console::new().await;
    let before = console.does(&["export"]);
    let unknown_registry = "[[group]]\npath = 'default'\nrules = [{ effect = 'deny', image = '**', registry = 'no' }]";

    for (file, reason) in [
        (
            teams(1000, "host_only = false"),
            "the registry `all` has reached the limit of 20 upstreams that are searched",
        ),
        (teams(1000, "") + unknown_registry, "cannot change the rules of group default: registry `no`"),
    ] {
        console.env.write("roadstead.toml", &file);
        let refused = console.fails(1, &APPLY);

        assert!(refused.contains("Nothing was changed") && refused.contains(reason), "{refused}");
        assert_eq!(console.does(&["export"]), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_file_changes_nothing() {
    let console = Console::new().await;
    let before = console.does(&["export"]);
    console.env.write("roadstead.toml", &teams(1000, ""));

    let mut command = console.command(&APPLY);
    command.env("ROADSTEAD_URL", breaking_proxy(&console, 100_000).await);
    let output = tokio::task::spawn_blocking(|| said(command)).await.unwrap();

    assert!(output.code != Some(0) && output.err.contains("cannot apply the file"), "{}", output.err);
    assert_eq!(console.does(&["export"]), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_can_trade_their_addresses_and_prefixes() {
    let console = Console::new().await;
    let file = |first: &str, second: &str| {
        let tables = |name: &str, value: &str| {
            format!(
                "[[upstream]]\nname = '{name}'\nurl = 'http://127.0.0.1:1/{value}'\n\
                 [[registry]]\nname = '{name}'\nprefix = 'of-{value}'\nupstreams = ['{name}']\n"
            )
        };
        console.env.write("roadstead.toml", &(tables("a", first) + &tables("b", second)));
    };

    for (first, second) in [("x", "y"), ("y", "x")] {
        file(first, second);
        console.does(&["apply", "-f", "roadstead.toml", "--accept", "none"]);
        assert_eq!(console.does(&APPLY), "Nothing to do.\n");
    }
}
