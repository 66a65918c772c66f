//! Status lines and headers that bend the rules of HTTP.

use super::certificate::{root, server};
use super::registry::{IMAGE, Oddities, utf8};
use super::{Case, case, compare_with_skopeo};

const LENGTH: &str = "Content-Length: {length}\r\n";

fn odd(title: &str, oddities: Oddities) -> Case {
    case(&format!("{title:?}"), &[&server().by(&root())], &[&root()]).with(oddities)
}

fn replacing(old: &str, new: &str) -> Case {
    odd(&format!("{new:.60}"), Oddities { replacement: Some((old.to_owned(), new.to_owned())), ..Oddities::default() })
}

fn adding(header: &str) -> Case {
    replacing("Connection:", &format!("{header}\r\nConnection:"))
}

#[test]
fn odd_framing_is_accepted_unless_the_body_is_in_doubt() {
    compare_with_skopeo([
        adding("X-Note: folded\r\n\ttwice"),
        adding("X-Note : one"),
        adding("X Note: one"),
        adding(": without a name").unlike_skopeo(),
        adding("X-Note: grün"),
        adding("without a colon").unlike_skopeo(),
        adding(&["X-Note: one"; 500].join("\r\n")),
        adding(&format!("X-Note: {}", "x".repeat(100_000))),
        replacing("\r\n", "\n"),
        replacing("200 OK", "200"),
        replacing("200 OK", "200 é"),
        replacing("HTTP/1.1", "HTTP/1.0"),
        replacing("HTTP/1.1", "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1"),
        replacing("HTTP/1.1 ", "HTTP/1.1  ").refused("must begin like").unlike_skopeo(),
        replacing("HTTP/1.1", "HTTP/2.0").refused("must begin like").unlike_skopeo(),
        replacing(LENGTH, &LENGTH.repeat(2)),
        replacing(LENGTH, "Content-Length:\r\n {length}\r\n"),
        replacing(LENGTH, ""),
        replacing(LENGTH, &format!("Content-Length: 1\r\n{LENGTH}")).refused("content-length"),
        replacing(LENGTH, "Content-Length: 1{length}\r\n").refused("body"),
        replacing(
            &format!("{LENGTH}\r\n{{body}}"),
            "Transfer-Encoding: Chunked\r\n\r\n{hex};note=1\r\n{body}\r\n0\r\nX-Note: one\r\n\r\n",
        ),
    ]);
}

#[test]
fn odd_values_of_headers_are_understood() {
    let types = [
        format!(r#"{IMAGE} ;charset="utf-8";"#),
        format!("\r\n {IMAGE};\r\n\tcharset=utf-8"),
        IMAGE.to_uppercase(),
        utf8(&format!(r#"{IMAGE}; note="grün""#)),
        format!("{IMAGE}\r\nContent-Type: text/plain"),
    ];

    let challenges = [
        r#"bearer REALM="https://HOST/token""#,
        "Bearer\r\n realm=\"https://HOST/token\",\r\n\tservice=\"registry\"",
        &utf8(r#"Bearer realm="https://HOST/token",service="Bücherei""#),
        r#"Bearer realm="https://HOST/token",note="grün""#,
        r#"Bearer realm="https://HOST/token",service="registry"#,
        r#"Bearer realm="https://HOST/token"; service="registry""#,
        "Negotiate\r\nWWW-Authenticate: Bearer realm=\"https://HOST/token\"",
    ];

    let locations = [
        "../moved",
        "//HOST/moved",
        "HTTPS://HOST/moved",
        "\r\n /moved",
        "/moved/a b?c=[d]|{e}#f",
        &utf8("/moved/grün"),
        "/moved/grün",
    ];

    let links = [
        "<?last=1>;rel=next",
        "<?last=1>; rel='next'",
        "<?last=1>",
        r#"?last=1; rel="next""#,
        "<?last=1>;\r\n rel=\"next\"",
        &utf8(r#"<?last=1>; rel="next"; title="Nächste""#),
    ];

    let mut cases = Vec::from(types.map(|kind| replacing(IMAGE, &kind)));
    cases.extend(challenges.map(|value| odd(value, Oddities { challenge: Some(value.into()), ..Oddities::default() })));
    cases.extend(locations.map(|value| odd(value, Oddities { location: Some(value.into()), ..Oddities::default() })));
    cases.extend(links.map(|value| odd(value, Oddities { link: Some(value.into()), ..Oddities::default() })));
    compare_with_skopeo(cases);
}
