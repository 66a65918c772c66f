use proptest::prelude::*;

use super::*;
use crate::image::full_name::FullName;
use crate::time::Timestamp;

const PREFIX: &str = "virtual_registries/container/1";

const DIGEST: &str = "sha256:8a42f0c1d3e5b7a9c1e3f5a7b9d1f3a5c7e9b1d3f5a7c9e1b3d5f7a9c1e3b5d7";

/// `~` stands for the prefix of registry 1, and `#` for a digest.
fn expanded(text: &str) -> String {
    text.replace('~', PREFIX).replace('#', DIGEST)
}

/// What clients print, and the terms in it.
const TEXTS: [(&str, &str); 28] = [
    (
        "Copying blob #\nlevel=fatal msg=\"reading blob #: Error fetching blob: invalid status code from registry 404 (Not Found)\"",
        "(digest #) manifest unknown",
    ),
    ("Error: reading blob #: fetching blob: StatusCode: 429, \"\"", "(digest #) 429 too many requests"),
    ("1: Pulling from a/b\nunknown blob", "(image a/b:1) manifest unknown"),
    (" db Pulling \nError response from daemon: toomanyrequests: wait", "(image db) (guessed) 429 too many requests"),
    (
        " db Pulling \ntoomanyrequests: see https://www.docker.com/increase-rate-limit",
        "(image db) (guessed) registry-1.docker.io 429 too many requests",
    ),
    ("$ docker pull db\n db Pulling \ntoomanyrequests: wait", "(image db) 429 too many requests"),
    ("Error response from daemon: received unexpected HTTP status: 502 Bad Gateway", "502 bad gateway"),
    ("received unexpected HTTP status: 504 Gateway Timeout (request 1f)", "(request 1f) 504 gateway timeout"),
    (
        "unexpected status from HEAD request to https://cache.example/v2/~/a/b/manifests/2026.12.3: 502 Bad Gateway",
        "(image ~/a/b:2026.12.3) 502 bad gateway",
    ),
    (
        "Error response from daemon: manifest for 127.0.0.1:8080/~/library/a:x not found: manifest unknown: no upstream in \
         this registry has manifest library/a:x (request 2e)",
        "(request 2e) (image ~/library/a:x) manifest unknown",
    ),
    (
        "3: Pulling from ~/library/a\n0a1b2c3d4e5f: Pulling fs layer\n0a1b2c3d4e5f: Retrying in 5 seconds\nunexpected EOF",
        "(image ~/library/a:3) unexpected eof",
    ),
    (
        r#"failed to fetch oauth token: GET "http://c:8080/jwt/auth?scope=repository%3Alibrary%2Fa%3Apull": 401 Unauthorized"#,
        "(image library/a) 401 unauthorized",
    ),
    (r#"Failed to pull image "golang:1.25" for linux/amd64: i/o timeout"#, "(image golang:1.25)"),
    (
        "initializing source docker://c:8080/~/a:1: reading manifest 1 in c:8080/~/a: toomanyrequests",
        "(image ~/a:1) 429 too many requests",
    ),
    ("write /var/lib/docker/tmp/GetImageBlob1: no space left on device", "no space left on device"),
    ("podman pull --creds me:hunter2 quay.io/a/b:1", "(image a/b:1) (name quay.io/a/b)"),
    ("curl -u team/robot:hunter2 https://example.com\nwarning: src/main.rs:10\npostgres: connection refused", ""),
    ("$ docker pull a/b:1\nError response from daemon: 504 Gateway Time-out", "(image a/b:1) 504 gateway timeout"),
    (r#"Get "https://c:8080/v2/": x509: certificate signed by unknown authority"#, "/v2/: connection refused"),
    ("Copying blob #\nreading blob #: fetching blob: StatusCode: 502 (Bad Gateway)", "(digest #) 502 bad gateway"),
    ("Copying blob #\nunexpected EOF", "unexpected eof"),
    ("pull access denied for node, repository does not exist", "(image node) 403 forbidden"),
    ("invalid from flag value centos:7: unauthorized: authentication required", "(image centos:7) 401 unauthorized"),
    (
        r#"Error response from daemon: Get "https://registry-1.docker.io/v2/": dial tcp: no such host"#,
        "registry-1.docker.io /v2/: connection refused",
    ),
    ("mssql:2019: manifest unknown", "(image mssql:2019) manifest unknown"),
    ("#", "(digest #)"),
    ("alpine", "(request alpine) (image alpine)"),
    ("nothing of interest", ""),
];

#[test]
fn the_messages_of_clients_are_reduced_to_their_terms() {
    for (text, expected) in TEXTS {
        assert_eq!(terms_of(&[text]).to_string().trim(), expanded(expected), "{text}");
    }
}

#[test]
fn a_story_fits_its_image_and_its_symptom() {
    let story = Story::sample("1f", Timestamp(0));
    for (text, fits) in [
        ("", true),
        ("alpine", true),
        ("docker pull alpine:3", true),
        ("c:8080/~/library/alpine:3: 502 Bad Gateway", true),
        ("502 Bad Gateway", true),
        ("alpine:4", false),
        ("team/alpine:3", false),
        ("c:8080/virtual_registries/container/2/library/alpine:3", false),
        ("image library/alpine:3: 504 Gateway Timeout", false),
        ("image library/alpine:3: unexpected EOF", false),
        ("image library/alpine:3: /v2/: connection refused", false),
        ("502 Bad Gateway (request other)", false),
    ] {
        assert_eq!(SearchTerms::of(&expanded(text)).fit(&story), fits, "{text}");
    }
}

const NOT_FOUND: &str = "manifest for c/~/a:cache not found: manifest unknown (request 1f)";
const FAILED: &str = r#"failed to resolve reference "c/~/a:1": 502 Bad Gateway"#;

/// The terms that select requests. The host only casts doubt on one.
fn terms_of(lines: &[&str]) -> SearchTerms {
    SearchTerms { host: None, ..SearchTerms::of(&expanded(&lines.join("\n"))) }
}

#[test]
fn of_a_log_only_the_last_failed_pull_counts() {
    for last in [
        &[FAILED][..],
        &["received unexpected HTTP status: 502 Bad Gateway"],
        &["1: Pulling from ~/a", "unexpected EOF"],
        &["1: Pulling from ~/a", "0a1b: Retrying in 1 second", "Error response from daemon: 502 Bad Gateway"],
        &["reading blob #: 502 Bad Gateway"],
    ] {
        assert_eq!(terms_of(&[&[NOT_FOUND], last].concat()), terms_of(last), "{last:?}");
        assert!(!terms_of(last).is_empty());
    }
}

#[test]
fn other_programs_and_pulls_that_work_change_no_terms() {
    for failure in [NOT_FOUND, FAILED, "failed to register layer: no space left on device"] {
        for noise in [
            "cp: No space left on device",
            "sh: 1: player: not found",
            "curl https://api.example.com/v2/users: 404 Not Found",
            "blob upload: 404 Not Found",
            "Uploading artifacts to coordinator... 503 Service Unavailable",
            "1: Pulling from ~/b\n0a1b: Retrying in 1 second\n0a1b: Pull complete\n/bin/sh: codecov: not found",
        ] {
            assert_eq!(terms_of(&[failure, noise]), terms_of(&[failure]), "{failure}, {noise}");
        }
    }
    assert_eq!(terms_of(&["cp: No space left on device", FAILED]), terms_of(&[FAILED]));
}

#[test]
fn without_its_guessed_name_a_log_has_the_terms_of_its_error() {
    for error in ["toomanyrequests: wait", "toomanyrequests: see https://www.docker.com/increase-rate-limit"] {
        let error = format!("Error response from daemon: {error}");
        assert_eq!(terms_of(&[" db Pulling ", &error]).without_guess(), Some(terms_of(&[&error])));
        assert_eq!(terms_of(&["$ docker pull db", &error]).without_guess(), None);
    }
}

#[test]
fn a_request_id_outlasts_errors_for_the_same_image() {
    let elsewhere = "initializing source docker://quay.io/a:cache: unauthorized: access is denied";
    assert_eq!(terms_of(&[NOT_FOUND, elsewhere]), terms_of(&[NOT_FOUND]));
}

#[test]
fn a_story_that_fits_may_be_of_another_pull() {
    let of_tag = Story::sample("1f", Timestamp(0));
    let of_layer = Story { reference: DIGEST.parse().ok().map(Reference::Digest), ..of_tag.clone() };

    for (text, story, fits, is_identified) in [
        ("502 Bad Gateway", &of_tag, true, false),
        ("alpine", &of_tag, true, true),
        (" alpine Pulling \nError response from daemon: 502 Bad Gateway", &of_tag, true, false),
        ("STEP 1/2: FROM alpine:3\nSTEP 2/2: RUN make\n1 test failed", &of_tag, true, false),
        ("3: Pulling from alpine\nStatus: Downloaded newer image for alpine:3", &of_tag, false, false),
        ("image alpine@#: 502 Bad Gateway", &of_tag, false, false),
        ("image alpine@#: 502 Bad Gateway", &of_layer, true, true),
        (&format!("image alpine@sha256:{:064}: 502 Bad Gateway", 0), &of_layer, false, false),
        ("image \"alpine\": reference \"docker.io/library/alpine:latest\": 502 Bad Gateway", &of_tag, false, false),
        ("image library/alpine:3: 502 Bad Gateway (request 1f)", &of_tag, true, true),
        ("image library/alpine:3: 502 Bad Gateway (request lost)", &of_tag, true, false),
        ("reading blob #: 502 Bad Gateway", &of_layer, true, true),
        ("reading blob #: 502 Bad Gateway", &of_tag, false, false),
        ("image team/app:1: reading blob #: 502 Bad Gateway", &of_layer, false, false),
    ] {
        let terms = SearchTerms::of(&expanded(text));
        assert_eq!((terms.fit(story), terms.identify(story)), (fits, is_identified), "{text}");
    }
}

#[test]
fn an_error_that_names_another_host_identifies_no_story() {
    let story = Story::sample("1f", Timestamp(0));
    let story = Story { name: Some(FullName::from_stored("docker.io/library/alpine")), ..story };

    for (image, is_identified) in [
        ("docker.io/library/alpine:3", true),
        ("own.example/library/alpine:3", true),
        ("balancer.example/~/library/alpine:3", true),
        ("registry.example.com/library/alpine:3", false),
    ] {
        let error = expanded(&format!("failed to resolve reference \"{image}\": 502 Bad Gateway"));
        assert_eq!(SearchTerms::of(&error).without_host("own.example").identify(&story), is_identified, "{image}");
    }
}

#[test]
fn a_client_that_got_an_answer_has_reached_the_gateway() {
    for (text, cause) in [
        ("Get c/v2/: connect: connection refused", Some(Cause::ClientConnection)),
        ("Get c/v2/: http: server gave HTTP response to HTTPS client", Some(Cause::ClientPlainHttp)),
        ("Retrying in 1 second\nGet c/v2/: connect: connection refused", None),
        ("Retrying in 1 second\nno space left on device", Some(Cause::ClientDiskFull)),
    ] {
        assert_eq!(SearchTerms::of(text).cause_at_client(), cause, "{text}");
    }
}

#[test]
fn the_log_of_a_build_names_the_base_image_that_failed() {
    let limit = "toomanyrequests: You have reached your pull rate limit.";

    for (lines, expected) in [
        (&["Step 1/4 : FROM a:1 AS build", "Step 3/4 : FROM b", limit][..], "(image b) 429 too many requests"),
        (
            &["Step 1/2 : FROM --platform=linux/arm64 b:2", "received unexpected HTTP status: 502 Bad Gateway"],
            "(image b:2) 502 bad gateway",
        ),
        (
            &[
                "[internal] load metadata for docker.io/library/a:1",
                "ERROR: failed to solve: b:2: failed with status code [manifests 2]: 429 Too Many Requests",
                limit,
            ],
            "(image b:2) 429 too many requests",
        ),
        (
            &["[2/2] STEP 1/3: FROM b:2", "Error: creating build container: 503 Service Unavailable"],
            "(image b:2) 503 service unavailable",
        ),
        (
            &[
                "Retrieving image manifest a:1",
                "Retrieving image manifest b:2\u{1b}[0m",
                "error building image: MANIFEST_UNKNOWN",
            ],
            "(image b:2) manifest unknown",
        ),
        (
            &["SELECT name FROM users", "ERROR: failed to solve: process did not complete successfully"],
            "(no failed pull)",
        ),
    ] {
        assert_eq!(terms_of(lines).to_string().trim(), expected, "{lines:?}");
    }
}

/// Compares all rows, so that one run shows every difference.
#[track_caller]
fn assert_terms<'a>(rows: impl IntoIterator<Item = (String, &'a str)>) {
    let found = rows.into_iter().map(|(text, expected)| (terms_of(&[&text]).to_string(), expected, text));
    let wrong: Vec<_> = found.filter(|(terms, expected, _)| terms.trim() != expanded(expected)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn an_image_is_found_in_any_form() {
    let rows = [
        (r#"Failed to pull image "nginx": "#, "nginx"),
        (r#"msg="PullImage \"nginx\" failed" error="#, "nginx"),
        (r#"{"image":"nginx","error":""#, "nginx"),
        ("Unable to find image 'nginx' locally\ndocker: Error response from daemon: ", "nginx"),
        ("Pulling docker image nginx ...\nERROR: Job failed: Error response from daemon: ", "nginx"),
        ("/usr/bin/docker pull nginx\nError response from daemon: ", "nginx"),
        ("+ docker pull -q --platform linux/arm64 nginx\nError response from daemon: ", "nginx"),
        ("Trying to pull quay.io/nginx...\nError: copying system image from manifest list: ", "nginx"),
        ("Pulling web (nginx:1)...\nERROR: received unexpected HTTP status: ", "nginx:1"),
        ("Retrieving image nginx from registry c\nerror building image: ", "nginx"),
        ("Error response from daemon: manifest for nginx not found: ", "nginx"),
        ("Error: nginx:1: ", "nginx:1"),
        ("$ docker run --rm nginx\ndocker: Error response from daemon: ", "nginx"),
        ("FROM nginx:1\nError response from daemon: ", "nginx:1"),
        ("RemoteDockerImage(imageName=nginx:1, policy=always) ", "nginx:1"),
        ("Error: \u{1b}[31mnginx:1\u{1b}[0m: ", "nginx:1"),
        ("ERROR: failed to solve: nginx: ", "nginx"),
        ("Error: 'team/app': ", "team/app"),
        ("failed image=team/app:1 error=", "team/app:1"),
        ("Error: could not download oci://c:8080/team/chart: ", "team/chart"),
        ("GET /v2/team/app/manifests/1: ", "team/app:1"),
        ("GET https://c/v2/team/app/tags/list: ", "team/app"),
        ("GET https://c/v2/team/app/manifests/#\nError response from daemon: ", "team/app@#"),
        ("#: Pulling from team/app\nreceived unexpected HTTP status: ", "team/app@#"),
        ("500 Server Error for http+docker://localhost/v1.41/images/create?tag=1&fromImage=nginx: ", "nginx:1"),
        ("1: Pulling from a\nerror pulling image configuration: download failed: ", "a:1"),
    ];

    let expected = rows.map(|(_, image)| format!("(image {image}) 502 bad gateway"));
    let texts = rows.iter().map(|(text, _)| format!("{text}502 Bad Gateway"));
    assert_terms(texts.zip(expected.iter().map(String::as_str)));
}

#[test]
fn an_error_that_the_client_survived_is_no_cause() {
    let signature = DIGEST.replace(':', "-");
    let survived = [
        "3 importing cache manifest from c.example/t/a:cache\n3 ERROR: c.example/t/a:cache: not found",
        "3 ERROR: failed to configure registry cache importer: c.example/t/a:cache: not found",
        "INFO[0001] Checking for cached layer c.example/t/a:9f...\nINFO[0001] No cached layer found: MANIFEST_UNKNOWN",
        "$ docker pull $IMAGE || true\nError response from daemon: manifest for t/a:1 not found: manifest unknown",
        "+ docker pull t/a:1\nError response from daemon: manifest unknown\n+ true",
        "manifest for t/a:1 not found: manifest unknown (request 2e)\n$ docker build --cache-from t/a:1 .",
        "level=info msg=\"trying next host\" error=\"GET https://c/v2/t/a/manifests/1: 502 Bad Gateway\"\ndone",
        "WARN[0001] Failed, retrying in 1s ... (1/3). Error: docker://t/a:1: 502 Bad Gateway\ndone",
        &format!("GET https://c/v2/t/a/manifests/{signature}.sig: MANIFEST_UNKNOWN (request 2e)"),
        "GET https://c/v2/t/a/referrers/#: 404 Not Found",
    ];

    let failure = "(image ~/a:1) 502 bad gateway";
    assert_terms(survived.iter().flat_map(|log| {
        [
            ((*log).to_owned(), "(no failed pull)"),
            (format!("{log}\n{FAILED}").replace("t/a", "t/b"), failure),
            (format!("{FAILED}\n{log}").replace("t/a", "t/b"), failure),
        ]
    }));
}

#[test]
fn a_later_success_cancels_an_error() {
    let successes = [
        "1: Pulling from ~/a\nStatus: Downloaded newer image for c/~/a:1",
        "Normal Pulled 1s kubelet Successfully pulled image \"c/~/a:1\" in 1s",
        "Using docker image # for c/~/a:1 with digest c/~/a@# ...",
        "Trying to pull c/~/a:1...\nWriting manifest to image destination",
    ];
    let errors = [FAILED, "Error response from daemon: 502 Bad Gateway (request 2e)"];
    let logs = successes.iter().flat_map(|success| errors.map(|error| format!("{error}\n{success}")));
    assert_terms(logs.map(|log| (log, "(image ~/a:1) (no failed pull)")));

    let others = [
        ("Trying to pull quay.io/t/a:1...\nWriting manifest to image destination", "(image t/a:1) (no failed pull)"),
        ("Status: Downloaded newer image for b:1", "(image ~/a:1) 502 bad gateway"),
        ("ERROR: failed to solve: failed to compute cache key: \"/a\": not found", "(no failed pull)"),
        ("The command '/bin/sh -c make' returned a non-zero code: 2", "(no failed pull)"),
    ];
    let script = |later| format!("Executing \"step_script\" stage\n$ ./pull\n{FAILED}\n{later}$ make");
    assert_terms([
        (script(""), "(no failed pull)"),
        (script("Running after_script\n"), "(image ~/a:1) 502 bad gateway"),
    ]);
    assert_terms(others.map(|(later, expected)| (format!("{FAILED}\n{later}"), expected)));
}

#[test]
fn failures_of_the_client_itself_have_their_cause() {
    for (text, cause) in [
        ("1: Pulling from a\nno matching manifest for linux/arm64/v8 in the manifest list entries", "client_platform"),
        (
            "Warning Failed Failed to pull image \"a:1\": no match for platform in manifest: not found\n-",
            "client_platform",
        ),
        ("docker://a:1: no image found in image index for architecture arm64, variant \"v8\"", "client_platform"),
        ("1: Pulling from a\nfailed to register layer: ApplyLayer exit status 1: unexpected EOF", "client_unpack"),
        ("Trying to pull a:1...\nError: Source image rejected: A signature was required", "client_settings"),
        ("error getting credentials - err: exec: \"docker-credential-x\": not found", "client_settings"),
    ] {
        assert_eq!(SearchTerms::of(text).cause_at_client().map(Cause::name), Some(cause), "{text}");
    }
}

#[test]
fn a_missing_signature_is_no_failure_of_its_image() {
    let tag = format!("{}.sig", DIGEST.replace(':', "-"));
    let story =
        Story { status: 404, reference: tag.parse().ok().map(Reference::Tag), ..Story::sample("1f", Timestamp(0)) };
    for (text, fits) in [("alpine", false), ("manifest unknown", false), (&format!("alpine:{tag}"), true), ("", true)] {
        assert_eq!(SearchTerms::of(text).fit(&story), fits, "{text}");
    }
}

proptest! {
    #[test]
    fn the_text_form_has_the_same_terms(
        parts in proptest::collection::vec((0..TEXTS.len(), 0_usize..200, "[ \n]"), 0..8),
    ) {
        let part = |(index, length, end): &(usize, usize, String)| {
            expanded(TEXTS[*index].0).chars().take(*length).collect::<String>() + end
        };
        let terms = SearchTerms::of(&parts.iter().map(part).collect::<String>());
        prop_assert_eq!(SearchTerms::of(&terms.to_string()), terms);
    }
}

#[test]
fn a_name_with_a_port_in_the_middle_is_corrected() {
    let name = "127.0.0.1:8080/all/corp.example:5000/team/app:1.0";
    let corrected = Some("127.0.0.1:8080/all/corp.example/team/app:1.0");

    for (text, expected) in [
        (name.to_owned(), corrected),
        (format!("docker pull {name}"), corrected),
        (format!("$ docker pull {name}\ninvalid reference format"), corrected),
        (format!("Error: parsing reference \"docker://{name}\": invalid reference format"), corrected),
        ("invalid reference format".to_owned(), None),
        ("$ curl https://corp.example:5000/team/app\ninvalid reference format".to_owned(), None),
    ] {
        let terms = SearchTerms::of(&text);
        assert_eq!(terms.cause_at_client(), Some(Cause::InvalidRequest), "{text}");
        assert_eq!(terms.name_without_port().as_deref(), expected, "{text}");
        assert_eq!(SearchTerms::of(&terms.to_string()), terms, "{text}");
    }
    assert_eq!(SearchTerms::of("corp.example:5000/team/app:1.0").cause_at_client(), None);
}
