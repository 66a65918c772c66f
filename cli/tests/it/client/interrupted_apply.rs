//! Whichever request of `apply` fails, a client without a token gets nothing that both files refuse it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use axum::extract::Request;
use axum::response::IntoResponse as _;
use http::{Method, StatusCode};
use tokio::net::TcpListener;

use super::console::{Console, said};
use crate::test_env::TAG;

/// Starts a proxy for the server, and returns its URL. It passes on `allowed` changes, and fails all later ones.
async fn failing_proxy(console: &Console, allowed: Arc<AtomicI64>) -> String {
    let (client, server) = (console.env.client.clone(), console.roadstead.url.clone());
    let forward = async move |request: Request| {
        let (head, body) = request.into_parts();
        let is_change = head.method != Method::GET && !head.uri.path().ends_with("/previews");
        if is_change && allowed.fetch_sub(1, Ordering::Relaxed) <= 0 {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        }

        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let request = client.request(head.method, format!("{server}{}", head.uri)).headers(head.headers).body(body);
        let response = request.send().await.unwrap();
        (response.status(), response.headers().clone(), response.bytes().await.unwrap()).into_response()
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());
    url
}

/// A way to keep the image of the upstream `local` from anonymous clients of the registry `all`.
#[derive(Debug, Clone, Copy)]
enum Guard {
    Filter,
    Rule,
    Unlinked,
}

fn file(console: &Console, guard: Guard) -> String {
    let denial = "{ effect = 'deny', image = '**/demo' }";
    let (filters, rules, upstreams) = match guard {
        Guard::Filter => (denial, "", "'local'"),
        Guard::Rule => ("", denial, "'local'"),
        Guard::Unlinked => ("", "", ""),
    };
    let url = console.env.upstream.url();
    format!(
        "[[upstream]]\nname = 'local'\nurl = '{url}'\nfilters = [{filters}]\n\
         [[group]]\npath = 'default'\nrules = [{rules}]\n\
         [[registry]]\nname = 'all'\nanonymous_pull = true\nupstreams = [{upstreams}]"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn no_interruption_between_two_guards_publishes_the_image() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    let allowed = Arc::new(AtomicI64::new(0));
    let proxy = failing_proxy(&console, Arc::clone(&allowed)).await;

    // Every guard follows each of the others once.
    let [filter, rule, unlinked] = [Guard::Filter, Guard::Rule, Guard::Unlinked];
    let guards = [filter, rule, unlinked, filter, unlinked, rule, filter];
    console.env.write("roadstead.toml", &file(&console, filter));
    console.does(&["apply", "-f", "roadstead.toml", "--yes"]);

    for pair in guards.windows(2) {
        console.env.write("roadstead.toml", &file(&console, pair[1]));
        for is_last in [false, true] {
            allowed.store(1, Ordering::Relaxed);
            let mut command = console.command(&["apply", "-f", "roadstead.toml", "--yes"]);
            command.env("ROADSTEAD_URL", &proxy);
            let output = tokio::task::spawn_blocking(|| said(command)).await.unwrap();
            assert_eq!(output.code == Some(0), is_last, "{pair:?}: {output:?}");
            assert!(is_last || output.err.contains("1 of 2 steps were completed"), "{pair:?}: {output:?}");

            let pull = console.env.get(&console.roadstead, &format!("manifests/{TAG}")).await;
            assert!(pull.status().is_client_error(), "{pair:?}: {output:?}");
        }
    }
}
