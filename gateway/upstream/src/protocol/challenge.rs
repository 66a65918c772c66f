//! Parses `WWW-Authenticate` (RFC 9110 §11.6.1): several challenges in one header, quoted commas, any case.

use std::collections::{BTreeMap, BTreeSet};

use http::HeaderMap;
use http::header::WWW_AUTHENTICATE;
use roadstead_base::http_exchange::ReferredBy;

/// Longest accepted parameter of a challenge. A realm is a URL, and servers rarely accept longer URLs.
const CHALLENGE_PARAMETER_MAX: usize = 2048;

/// The authentication that a registry requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Challenge {
    /// A token from a token endpoint (distribution token spec).
    Bearer {
        /// URL of the token endpoint.
        realm: String,
        /// The name of this registry at the token endpoint.
        service: Option<String>,
        /// The access that the registry asks for: scopes, separated by spaces.
        scope: Option<String>,
        /// Why the token in the request was rejected.
        error: Option<String>,
    },
    /// User name and password.
    Basic,
}

impl Challenge {
    /// Whether the registry calls the token invalid or expired (RFC 6750 §3.1).
    pub fn is_invalid_token(&self) -> bool {
        matches!(self, Self::Bearer { error: Some(error), .. } if error == "invalid_token")
    }

    /// Builds the token scope for `repository`: `pull`, plus any read-only access that the challenge asks for. For
    /// example, ACR asks for `metadata_read`, and ECR Public for `aws`.
    ///
    /// Behind a proxy or a redirect, the challenge may name the repository with a prefix, such as `mirror/app` for
    /// `app`. That name is then used. Unrelated repositories in the challenge are included only if `with_others` is
    /// set, because they may be placeholders, as at GHCR.
    pub(crate) fn scope_for(&self, repository: &str, with_others: bool) -> String {
        let asked = if let Self::Bearer { scope: Some(scope), .. } = self { scope.as_str() } else { "" };
        let named = asked.split_whitespace().filter_map(|scope| scope.strip_prefix("repository:")?.rsplit_once(':'));
        let is_prefixed = |name: &&str| name.strip_suffix(repository).is_some_and(|prefix| prefix.ends_with('/'));
        let repository = named.clone().map(|(name, _)| name).find(is_prefixed).unwrap_or(repository);

        let mut repositories = BTreeMap::from([(repository, BTreeSet::from(["pull"]))]);
        for (name, actions) in named.filter(|(name, _)| with_others || *name == repository) {
            let reading = actions.split(',').filter(|action| action.ends_with("read"));
            repositories.entry(name).or_default().extend(reading.chain(["pull"]));
        }

        let written = repositories
            .into_iter()
            .map(|(name, actions)| format!("repository:{name}:{}", Vec::from_iter(actions).join(",")));
        let words = asked.split_whitespace().filter(|scope| !scope.contains(':')).map(str::to_owned);
        Vec::from_iter(words.chain(written)).join(" ")
    }
}

/// A `WWW-Authenticate` challenge, with the server that sent it and the scope to request for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SentChallenge {
    pub(crate) challenge: Challenge,
    pub(crate) server: ReferredBy,
    /// Whether the challenge came from the upstream's own origin. The upstream's credentials are used only then.
    pub(crate) is_own: bool,
    /// Whether the registry sent no challenge for the repository, so that this one had to be fetched from `/v2/`. Such
    /// a registry hides its private repositories, and may answer a wrong password with "not found".
    pub(crate) is_hidden: bool,
    /// Whether the challenge was received for another repository of the upstream, and is reused for this one.
    pub(crate) is_borrowed: bool,
    /// The scopes to request from the token endpoint, separated by spaces.
    pub(crate) scope: String,
}

/// One challenge of a `WWW-Authenticate` header: its scheme and its parameters. The scheme and the parameter names are
/// in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RawChallenge {
    scheme: String,
    parameters: Vec<(String, String)>,
}

impl RawChallenge {
    fn parameter(&self, name: &str) -> Option<String> {
        let (_, value) = self.parameters.iter().find(|(key, _)| key == name)?;
        Some(value.clone())
    }

    /// `None` if the challenge has another scheme, or names no realm.
    fn to_bearer(&self) -> Option<Challenge> {
        if self.scheme != "bearer" {
            return None;
        }

        Some(Challenge::Bearer {
            realm: self.parameter("realm").filter(|realm| !realm.is_empty())?,
            service: self.parameter("service"),
            scope: self.parameter("scope"),
            error: self.parameter("error"),
        })
    }
}

/// The first challenge that the gateway can answer; Bearer is preferred to Basic.
pub fn choose(headers: &HeaderMap) -> Option<Challenge> {
    // The header is decoded leniently, because realms and error descriptions are not always ASCII.
    let values = headers.get_all(WWW_AUTHENTICATE).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let all: Vec<RawChallenge> = values.flat_map(|text| parse(&text)).collect();

    if let Some(bearer) = all.iter().find_map(RawChallenge::to_bearer) {
        return Some(bearer);
    }

    let has_basic = all.iter().any(|challenge| challenge.scheme == "basic");
    has_basic.then_some(Challenge::Basic)
}

fn parse(text: &str) -> Vec<RawChallenge> {
    let mut scanner = Scanner { rest: text };
    let mut challenges: Vec<RawChallenge> = Vec::new();
    loop {
        scanner.skip(|c| c == ',' || c.is_ascii_whitespace());
        let Some(word) = scanner.token() else { return challenges };
        let word = word.to_ascii_lowercase();
        scanner.skip(|c| c.is_ascii_whitespace());

        // `word = value` is a parameter of the challenge before it; a word without `=` begins a challenge.
        if !scanner.take('=') {
            challenges.push(RawChallenge { scheme: word, parameters: Vec::new() });
            continue;
        }

        scanner.skip(|c| c.is_ascii_whitespace());
        let Some(value) = scanner.value() else { return challenges };
        let Some(challenge) = challenges.last_mut() else { return challenges };
        // Thousands of challenges are kept in memory, so longer parameters are dropped.
        if value.len() <= CHALLENGE_PARAMETER_MAX {
            challenge.parameters.push((word, value));
        }
    }
}

struct Scanner<'a> {
    rest: &'a str,
}

impl<'a> Scanner<'a> {
    fn skip(&mut self, is_skipped: impl Fn(char) -> bool) {
        self.rest = self.rest.trim_start_matches(is_skipped);
    }

    fn take(&mut self, expected: char) -> bool {
        match self.rest.strip_prefix(expected) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn take_until(&mut self, is_end: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Reads a `token` (RFC 9110 §5.6.2). It also accepts `/` and `:`, which real registries send in unquoted values.
    fn token(&mut self) -> Option<&'a str> {
        let token = self.take_until(|c| !(c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~/:".contains(c)));
        (!token.is_empty()).then_some(token)
    }

    /// Reads a parameter's value: a quoted string, or else all text up to a comma or space. That is more lenient than
    /// the RFC, because registries send unquoted URLs. An empty value is accepted, so that Base64 padding, as in
    /// `Negotiate abc=`, is no parse error.
    fn value(&mut self) -> Option<String> {
        if !self.take('"') {
            return Some(self.take_until(|c| c == ',' || c.is_ascii_whitespace()).to_owned());
        }

        let mut value = String::new();
        let mut characters = self.rest.char_indices();
        while let Some((at, character)) = characters.next() {
            match character {
                '"' => {
                    self.rest = &self.rest[at + 1..];
                    return Some(value);
                }
                '\\' => value.push(characters.next()?.1),
                other => value.push(other),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    fn chosen(values: &[&str]) -> Option<Challenge> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_str(value).unwrap());
        }
        choose(&headers)
    }

    fn bearer(realm: &str, service: &str) -> Option<Challenge> {
        Some(Challenge::Bearer { realm: realm.into(), service: Some(service.into()), scope: None, error: None })
    }

    #[test]
    fn challenges_of_real_registries_are_parsed() {
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:library/alpine:pull""#;
        let scope = Some("repository:library/alpine:pull".into());
        let service = Some("registry.docker.io".into());
        assert_eq!(
            chosen(&[hub]),
            Some(Challenge::Bearer { realm: "https://auth.docker.io/token".into(), service, scope, error: None })
        );

        let commas = r#"bearer Realm = "https://q/a,b" , SERVICE="x",other="a,b""#;
        assert_eq!(chosen(&[commas]), bearer("https://q/a,b", "x"));
        assert_eq!(chosen(&[r#"Basic realm="ECR""#]), Some(Challenge::Basic));

        let both = r#"Basic realm="a, b", Bearer realm="https://t",service="s""#;
        assert_eq!(chosen(&[both]), bearer("https://t", "s"));
        assert_eq!(
            chosen(&[r#"Basic realm="a""#, r#"Bearer realm="https://t",service="s""#]),
            bearer("https://t", "s")
        );

        assert_eq!(chosen(&["Bearer realm=https://t,service=s"]), bearer("https://t", "s"));
        assert_eq!(chosen(&["Bearer realm=https://t?a=b&c=d ,service=s"]), bearer("https://t?a=b&c=d", "s"));
        for other in ["Negotiate YIIB", "Negotiate YIIB=", "NTLM a/b+c=="] {
            assert_eq!(chosen(&[&format!("{other}, Bearer realm=\"https://t\",service=s")]), bearer("https://t", "s"));
        }
    }

    #[test]
    fn the_error_of_a_rejected_token_is_kept() {
        let refused = r#"Bearer realm="https://t",error="insufficient_scope""#;
        let expected = Challenge::Bearer {
            realm: "https://t".into(),
            service: None,
            scope: None,
            error: Some("insufficient_scope".into()),
        };
        assert_eq!(chosen(&[refused]), Some(expected));
    }

    #[test]
    fn unsupported_challenges_are_ignored() {
        for value in [
            "",
            "Negotiate",
            "Bearer",
            "Bearer service=\"x\"",
            "=",
            ", ,",
            "Bearer realm=\"open",
            "realm=\"x\"",
            "Bearer realm=,service=s",
        ] {
            assert_eq!(chosen(&[value]), None, "{value}");
        }
    }

    #[test]
    fn overlong_parameters_are_ignored() {
        let long = format!("Bearer realm=\"https://t/{}\"", "x".repeat(5000));
        assert_eq!(chosen(&[&long]), None);
        assert_eq!(chosen(&[&long, "Basic realm=x"]), Some(Challenge::Basic));
    }

    /// A challenge: its scheme, its parameters (name, value, whether quoted) and a token68.
    type TestChallenge = (String, Vec<(String, String, bool)>, Option<String>);

    fn test_challenge() -> impl Strategy<Value = TestChallenge> {
        let scheme = "(?i-u:bearer|basic)|Negotiate|NTLM|Digest";
        let name = "(?i-u:realm|service|error|scope)|charset|x-[a-z]{1,3}";
        let value = prop_oneof!["https://[a-z]{1,5}\\.example/[a-z?=&]{0,8}", "[a-zA-Z0-9:/._-]{1,9}", "[ -~]{0,12}"];
        let parameters = proptest::collection::vec((name, value, any::<bool>()), 0..5);
        (scheme, parameters, proptest::option::of("[a-zA-Z0-9/+]{1,12}={0,2}"))
    }

    fn header_text((scheme, parameters, token68): &TestChallenge, space: &str) -> String {
        let parameter = |(name, value, quoted): &(String, String, bool)| {
            let plain = !value.is_empty() && !value.contains([' ', ',', '"', '\\']);
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
            if plain && !quoted { format!("{name}={value}") } else { format!("{name}{space}={space}\"{escaped}\"") }
        };
        match (token68, scheme.as_str()) {
            (Some(token), "Negotiate" | "NTLM") => format!("{scheme} {token}"),
            _ => {
                let separator = format!("{space},{space}");
                format!("{scheme} {}", parameters.iter().map(parameter).collect::<Vec<_>>().join(&separator))
            }
        }
    }

    /// The expected choice, computed without parsing.
    fn expected(all: &[TestChallenge]) -> Option<Challenge> {
        let bearer = all.iter().filter(|(scheme, ..)| scheme.eq_ignore_ascii_case("bearer")).find_map(|challenge| {
            let first = |parameter: &str| {
                let mut named = challenge.1.iter().filter(|(name, ..)| name.eq_ignore_ascii_case(parameter));
                named.next().map(|(_, value, _)| value.clone())
            };
            let realm = first("realm").filter(|realm| !realm.is_empty())?;
            Some(Challenge::Bearer { realm, service: first("service"), scope: first("scope"), error: first("error") })
        });
        let basic = all.iter().any(|(scheme, ..)| scheme.eq_ignore_ascii_case("basic"));
        bearer.or(basic.then_some(Challenge::Basic))
    }

    proptest! {
        /// The choice does not depend on spacing, quoting, or the distribution of challenges over headers.
        #[test]
        fn the_choice_does_not_depend_on_formatting(all in proptest::collection::vec(test_challenge(), 0..4), space in "[ \t]{0,2}", separate: bool) {
            let lines: Vec<String> = all.iter().map(|challenge| header_text(challenge, &space)).collect();
            let whole = lines.join(" , ");
            let lines: Vec<&str> = if separate { lines.iter().map(String::as_str).collect() } else { vec![&whole] };
            prop_assert_eq!(chosen(&lines), expected(&all), "{:?}", lines);
        }

        #[test]
        fn never_panics(text in "\\PC{0,80}") {
            let _ = parse(&text);
        }

        #[test]
        fn never_panics_on_likely_text(text in "[BbAa =,\"\\\\rem]{0,60}") {
            let _ = parse(&text);
        }

        #[test]
        fn a_quoted_realm_survives(realm in "[ -~]{1,40}") {
            let quoted = realm.replace('\\', "\\\\").replace('"', "\\\"");
            let header = format!("Bearer service=\"s\" , realm=\"{quoted}\"");
            prop_assert_eq!(chosen(&[&header]), bearer(&realm, "s"));
        }
    }
}
