//! Searches files and output for all encodings of a secret.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use reqwest::Url;

use roadstead_testkit::files;

/// The searched texts, each with a name.
#[derive(Default)]
pub(crate) struct Search(Vec<(String, String)>);

impl Search {
    pub(crate) fn text(&mut self, name: &str, text: String) {
        self.0.push((name.to_owned(), text));
    }

    /// Adds every file below a directory. Binary content is kept between the texts in it.
    pub(crate) fn files_below(&mut self, directory: &Path) {
        for path in files(directory) {
            let mut bytes = std::fs::read(&path).unwrap();
            if path.extension().is_some_and(|extension| extension == "gz") {
                let compressed = std::mem::take(&mut bytes);
                flate2::read::GzDecoder::new(&*compressed).read_to_end(&mut bytes).unwrap();
            }
            // Most of a new database is zeros.
            bytes.dedup_by(|a, b| *a == 0 && *b == 0);
            self.text(&path.display().to_string(), String::from_utf8_lossy(&bytes).into_owned());
        }
    }

    /// The names of the places that contain a text.
    pub(crate) fn find(&self, text: &str) -> Vec<&str> {
        self.0.iter().filter(|(_, content)| content.contains(text)).map(|(name, _)| name.as_str()).collect()
    }

    /// Checks that a public value is found in exactly these places. This shows that the search works and that nothing
    /// there is compressed.
    #[track_caller]
    pub(crate) fn finds(&self, text: &str, names: &[&str]) {
        let found = self.find(text);
        for place in names {
            assert!(found.iter().any(|name| name.contains(place)), "{text} is not in {place}, but in {found:?}");
        }
    }

    /// Checks that no encoding of a secret is found anywhere.
    #[track_caller]
    pub(crate) fn finds_nothing_of<'a>(&self, secrets: impl IntoIterator<Item = &'a str>) {
        for secret in secrets {
            for form in encodings(secret) {
                let found = self.0.iter().find_map(|(name, content)| Some((name, content, content.find(&form)?)));
                if let Some((name, content, at)) = found {
                    let before: String = content[..at].chars().rev().take(200).collect();
                    let before: String = before.chars().rev().collect();
                    panic!("{name} has {secret} as {form} behind: {before}");
                }
            }
        }
    }
}

/// The secret as plain text, in JSON, in the three parts of a URL, in hexadecimal, and in base64 at every alignment: in
/// `Authorization: Basic` a user name precedes it.
fn encodings(secret: &str) -> BTreeSet<String> {
    assert!(secret.len() >= 16, "{secret} would be found by chance");
    let mut url = Url::parse("http://host/").unwrap();
    url.set_password(Some(secret)).unwrap();
    url.path_segments_mut().unwrap().push(secret);
    url.query_pairs_mut().append_pair("", secret);
    let json = serde_json::to_string(secret).unwrap();
    let hex = |before: &str| secret.bytes().map(|byte| format!("{before}{byte:02x}")).collect::<String>();
    let mut forms = BTreeSet::from([
        secret.to_owned(),
        json.trim_matches('"').to_owned(),
        url.password().unwrap().to_owned(),
        url.path().trim_start_matches('/').to_owned(),
        url.query().unwrap().trim_start_matches('=').to_owned(),
        hex("%"),
        hex(""),
        hex("").to_uppercase(),
    ]);
    for before in 0..3 {
        let bytes = [&vec![0; before], secret.as_bytes()].concat();
        for base64 in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
            let text = base64.encode(&bytes);
            // Without the digits that also contain bits of the neighbouring bytes.
            let whole = bytes.len() * 8 / 6;
            forms.insert(text[(before * 8).div_ceil(6)..whole].to_owned());
        }
    }
    forms
}

#[test]
fn a_secret_is_found_in_every_encoding() {
    let secret = super::PASSWORD;
    for (before, behind) in [("", ""), ("a:", ""), ("ab:", "z"), ("abc:", "yz")] {
        let text = format!("{before}{secret}{behind}");
        let query = Url::parse_with_params("http://host/", [("a", &text)]).unwrap().to_string();
        for encoded in [STANDARD_NO_PAD.encode(&text), URL_SAFE_NO_PAD.encode(&text), format!("{text:?}"), query] {
            let mut search = Search::default();
            search.text("a log", format!("sent {encoded} to another host"));
            let found = std::panic::catch_unwind(|| search.finds_nothing_of([secret]));
            assert!(found.is_err(), "{encoded}");
        }
    }
}
