//! Registries with unusual certificates and responses: each is accepted, or refused with its reason. skopeo shows that
//! `docs/reference/connections.md` says what Roadstead requires.

mod certificate;
mod certificates;
mod clouds;
mod registry;
mod responses;
mod settings;

use std::time::{Duration, Instant};

use roadstead_testkit::{Roadstead, Sandbox};
use serde_json::{Value, json};

use self::certificate::Certificate;
use self::registry::{Oddities, Registry};
use crate::support::api::{api, request};
use crate::support::{ADMIN_TOKEN_FILE, PREFIX};

struct Case {
    title: String,
    /// What the server sends, and what clients are given.
    chain: Vec<Certificate>,
    trusted: Vec<Certificate>,
    /// A part of the error of Roadstead. `None` if it accepts the server.
    error: Option<&'static str>,
    /// False where the versions of Go differ, or where the documentation says so.
    is_as_skopeo: bool,
    oddities: Oddities,
}

fn case(title: &str, chain: &[&Certificate], trusted: &[&Certificate]) -> Case {
    let [chain, trusted] = [chain, trusted].map(|list| list.iter().copied().cloned().collect());
    Case { title: title.to_owned(), chain, trusted, error: None, is_as_skopeo: true, oddities: Oddities::default() }
}

impl Case {
    fn refused(self, error: &'static str) -> Self {
        Self { error: Some(error), ..self }
    }

    fn unlike_skopeo(self) -> Self {
        Self { is_as_skopeo: false, ..self }
    }

    fn with(self, oddities: Oddities) -> Self {
        Self { oddities, ..self }
    }
}

/// A sandbox that is also the current directory, for the files of certificates.
fn sandbox() -> Sandbox {
    let sandbox = Sandbox::new();
    std::env::set_current_dir(sandbox.path("")).unwrap();
    sandbox
}

/// Reads the manifest, the configuration and all tags. Returns the error.
fn skopeo(sandbox: &Sandbox, image: &str, option: &str) -> Option<String> {
    let ended = sandbox.output(&format!("skopeo inspect {option} docker://{image}:1"));
    let tags = serde_json::from_str::<Value>(&ended.printed).unwrap_or_default()["RepoTags"].take();
    (tags != json!(["1", "2"])).then(|| ended.output())
}

fn compare_with_skopeo(cases: impl IntoIterator<Item = Case>) {
    let sandbox = sandbox();
    let roadstead = sandbox.serve("--upstream one=https://127.0.0.1:1");
    let failures: Vec<String> = (cases.into_iter().enumerate())
        .filter_map(|(number, case)| Some(format!("{}: {}", case.title, failure(&sandbox, &roadstead, &case, number)?)))
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

fn failure(sandbox: &Sandbox, roadstead: &Roadstead, case: &Case, number: usize) -> Option<String> {
    let registry = Registry::start(sandbox, &case.chain, case.oddities.clone());
    let trusted: String = case.trusted.iter().map(Certificate::pem).collect();
    sandbox.write("trusted/ca.crt", &trusted);
    let direct = skopeo(sandbox, &format!("{}/team/app", registry.host), "--cert-dir trusted");
    let pull = |name| skopeo(sandbox, &format!("{PREFIX}/team/{name}-{number}"), "--tls-verify=false");
    let before = roadstead.logged_so_far().len();
    let logged = || roadstead.logged_so_far().split_off(before);
    let upstream = json!({ "url": format!("https://{}", registry.host), "ca": trusted });
    let (status, refusal) =
        request(sandbox, &sandbox.read(ADMIN_TOKEN_FILE), "PATCH", "/api/v1/upstreams/1", &upstream);
    let error = if status == 200 { pull("app") } else { Some(refusal) };
    let is_expected = match (case.error, &error) {
        (None, None) => registry.was_asked_for(""),
        (Some(expected), Some(error)) => {
            // The line of the log may come after the response.
            let until = Instant::now() + Duration::from_secs(5);
            std::iter::repeat_with(logged)
                .take_while(|_| Instant::now() < until)
                .any(|log| (log + error).contains(expected))
        }
        _ => false,
    };
    if !is_expected || (case.is_as_skopeo && direct.is_some() != error.is_some()) {
        return Some(format!("through Roadstead {error:?}, directly {direct:?}\n{}", logged()));
    }
    if logged().contains("pin the server") {
        api(sandbox, "PATCH", "/api/v1/upstreams/1", json!({ "ca": case.chain[0].pem() }));
        return pull("pinned").map(|error| format!("refused although pinned: {error}\n{}", logged()));
    }
    None
}
