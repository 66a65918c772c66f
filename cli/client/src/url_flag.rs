//! Keeps a misunderstood `--url` from sending the user's token to a stranger.

use std::ffi::OsString;

use anyhow::bail;
use roadstead_cli_common::connection::{ServerAccess, TOKEN_VARIABLE, URL_VARIABLE, server_url};
use roadstead_cli_common::saved_logins::{Logins, host_of};
use roadstead_proto::text::shell_word;

use crate::error::{InputError, Result};

/// How a command takes an address of its own, which a user may try to pass with `--url`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OwnAddress<'a> {
    /// `upstream create`, with the name of the upstream.
    NewUpstream(&'a str),
    /// `upstream update` and `upstream test`.
    Upstream,
    /// `webhook create`.
    NewWebhook,
    /// `webhook update`.
    Webhook,
}

/// Fails if `--url` may have been meant as the command's own address. The error has the corrected command.
pub(crate) fn reject_foreign_url(
    access: &ServerAccess,
    variable: &impl Fn(&str) -> Option<OsString>,
    address: OwnAddress<'_>,
) -> Result<()> {
    let Some(url) = access.url.as_deref() else { return Ok(()) };
    let is_usual_server =
        server_url(Some(url), variable).is_ok_and(|given| server_url(None, variable).is_ok_and(|usual| usual == given));
    if is_usual_server || uses_saved_login(access, variable) {
        return Ok(());
    }

    let remedy = match address {
        OwnAddress::NewUpstream(_) => "the upstream's URL after its name",
        OwnAddress::Upstream => "the upstream's URL with --upstream-url",
        OwnAddress::NewWebhook | OwnAddress::Webhook => "the webhook's address on standard input",
    };
    // These commands also work without an address of their own, so `--url` may have been meant for Roadstead.
    let alternative = match address {
        OwnAddress::NewUpstream(_) | OwnAddress::NewWebhook => String::new(),
        OwnAddress::Upstream | OwnAddress::Webhook => {
            format!("\n\nIf you did mean your Roadstead server, set {URL_VARIABLE} instead of passing --url.")
        }
    };
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    bail!(InputError::Invalid(format!(
        "--url is the address of Roadstead itself, so nothing was sent. Pass {remedy}:\n\n  {}{alternative}",
        corrected_command(words, url, address)
    )))
}

/// Whether the token is the one that `roadstead login` saved for the server at `--url`.
fn uses_saved_login(access: &ServerAccess, variable: &impl Fn(&str) -> Option<OsString>) -> bool {
    if access.token_file.is_some() || variable(TOKEN_VARIABLE).is_some_and(|token| !token.is_empty()) {
        return false;
    }

    let Ok(url) = server_url(access.url.as_deref(), variable) else { return false };
    let login = Logins::of_user(variable).and_then(|logins| logins.get(&host_of(&url)).ok().flatten());
    login.is_some_and(|login| login.url.origin() == url.origin())
}

/// The command line `words`, with `url` moved from `--url` to where the command expects it.
fn corrected_command(mut words: impl Iterator<Item = String>, url: &str, address: OwnAddress<'_>) -> String {
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        if word == "--url" {
            words.next();
        } else if !word.starts_with("--url=") {
            kept.push(quoted(&word));
        }
    }

    // A URL with a password is not repeated.
    let url = if url.contains('@') { "URL".to_owned() } else { shell_word(url) };
    match address {
        OwnAddress::NewUpstream(name) => {
            let name = quoted(name);
            let is_name = |index: &usize| kept[*index] == name && !kept[*index - 1].starts_with('-');
            let after_name = (2..kept.len()).find(is_name).map_or(kept.len(), |index| index + 1);
            kept.insert(after_name, url);
            format!("roadstead {}", kept.join(" "))
        }
        OwnAddress::Upstream => format!("roadstead {} --upstream-url {url}", kept.join(" ")),
        OwnAddress::NewWebhook => format!("echo {url} | roadstead {}", kept.join(" ")),
        OwnAddress::Webhook => {
            kept.retain(|word| word != "--address-stdin");
            format!("echo {url} | roadstead {} --address-stdin", kept.join(" "))
        }
    }
}

/// Quotes an argument for a shell, and leaves the name of an option as it is.
fn quoted(word: &str) -> String {
    if !word.starts_with('-') {
        return shell_word(word);
    }
    word.split_once('=').map_or_else(|| word.to_owned(), |(option, value)| format!("{option}={}", shell_word(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_moves_to_where_the_command_expects_it() {
        for (line, address, expected) in [
            (
                "upstream create --url https://a.example a --owns=a/** -y",
                OwnAddress::NewUpstream("a"),
                "roadstead upstream create a https://a.example --owns='a/**' -y",
            ),
            (
                "upstream test a --url=https://a.example",
                OwnAddress::Upstream,
                "roadstead upstream test a --upstream-url https://a.example",
            ),
            (
                "webhook create a --url https://a.example --moves",
                OwnAddress::NewWebhook,
                "echo https://a.example | roadstead webhook create a --moves",
            ),
        ] {
            assert_eq!(corrected_command(line.split(' ').map(str::to_owned), "https://a.example", address), expected);
        }
    }
}
