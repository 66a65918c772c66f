//! Finds the token of a request in the headers and query parameters that GitLab's API accepts.

use http::header::AUTHORIZATION;
use http::request::Parts;
use roadstead_access::authentication::credentials::PresentedCredentials;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;

/// The headers that may carry a token, in order of precedence.
const HEADERS: [&str; 2] = ["private-token", "job-token"];
/// The query parameters that may carry a token, in order of precedence.
const PARAMETERS: [&str; 3] = ["private_token", "access_token", "job_token"];

/// The token of a request, if there is a readable one.
pub(super) fn presented(head: &Parts) -> Option<Secret> {
    let found = in_header(head).or_else(|| in_authorization(head)).or_else(|| in_query(head))?;
    (1..=limits::PASSWORD_MAX).contains(&found.expose().len()).then_some(found)
}

fn in_header(head: &Parts) -> Option<Secret> {
    let value = HEADERS.into_iter().find_map(|name| head.headers.get(name))?;
    value.to_str().ok().map(Secret::new)
}

fn in_authorization(head: &Parts) -> Option<Secret> {
    let value = head.headers.get(AUTHORIZATION)?.to_str().ok()?;
    match PresentedCredentials::parse(value)? {
        PresentedCredentials::Bearer(secret) => Some(secret),
        // Basic authentication is not accepted, as in GitLab's API. Browsers store such credentials, and would add them
        // to requests that other sites trigger.
        PresentedCredentials::Basic(_) => None,
    }
}

fn in_query(head: &Parts) -> Option<Secret> {
    let query: Vec<_> = url::form_urlencoded::parse(head.uri.query()?.as_bytes()).collect();
    let find = |wanted: &str| query.iter().find(|(name, _)| name == wanted);
    PARAMETERS.into_iter().find_map(find).map(|(_, value)| Secret::new(value.as_ref()))
}

/// Whether a parameter of this name always holds a token.
pub(super) fn is_credential(parameter: &str) -> bool {
    PARAMETERS.contains(&parameter)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn of(uri: &str, headers: &[(&str, &str)]) -> Option<String> {
        let mut request = Request::get(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        presented(&request.body(()).unwrap().into_parts().0).map(|secret| secret.expose().to_owned())
    }

    #[test]
    fn a_token_is_found_wherever_the_contract_allows_it() {
        for (uri, headers, expected) in [
            ("/", &[("PRIVATE-TOKEN", "a")][..], Some("a")),
            ("/", &[("Authorization", "Bearer b")], Some("b")),
            ("/", &[("JOB-TOKEN", "c")], Some("c")),
            ("/?private_token=d", &[], Some("d")),
            ("/?x=1&access_token=e", &[], Some("e")),
            ("/?job_token=f", &[], Some("f")),
            ("/?private_token=d", &[("JOB-TOKEN", "c")], Some("c")),
            ("/", &[("Authorization", "Digest x")], None),
            ("/", &[("Authorization", "Basic dTpw")], None),
            ("/?private_token=", &[], None),
            ("/", &[], None),
        ] {
            assert_eq!(of(uri, headers).as_deref(), expected, "{uri} {headers:?}");
        }
    }
}
