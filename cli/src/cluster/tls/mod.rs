//! `roadstead cluster tls`: creates the certificate authority of a cluster, and issues certificates signed by it.
//!
//! This file validates the flags (`--valid`, `--name`) and runs the subcommands.

pub(crate) mod authority;
mod files;
mod flags;

use std::time::Duration;

use anyhow::{Result, bail};
use authority::{Authority, Subject, Validity};
use files::{AUTHORITY, Files};
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::text::shell_word;
use roadstead_rpc::ProcessRole;

use crate::directory::is_plain_name;
use crate::settings::tls::verify;
pub(crate) use flags::{Command, Flags, LONG_ABOUT};

/// Minimum of `--valid`. With a shorter validity, a certificate could expire before a process uses it.
const VALID_MIN: Duration = Duration::from_hours(1);
/// Maximum of `--valid`: a hundred years.
const VALID_MAX: Duration = Duration::from_hours(36_500 * 24);

/// Validates the command.
pub(crate) fn plan(Flags { command }: Flags) -> Result<Command> {
    if let Command::Issue { name: Some(name), .. } = &command
        && !is_name(name)
    {
        bail!(
            "--name `{name}` cannot be used; use 1 to 64 letters, digits, `-`, `_` and `.`, starting with a letter or digit, but not `ca`"
        );
    }

    let (Command::Init { valid, .. } | Command::Issue { valid, .. }) = &command;
    if !(VALID_MIN..=VALID_MAX).contains(&valid.0) {
        bail!("--valid is {valid}; it must be between {} and {}", DurationText(VALID_MIN), DurationText(VALID_MAX));
    }

    Ok(command)
}

/// Whether `name` can be used for the files `NAME.pem` and `NAME.key`. `ca` cannot, because the authority's own files
/// have that name.
fn is_name(name: &str) -> bool {
    is_plain_name(name) && name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name != AUTHORITY
}

/// Creates the files, and returns a text with their paths and the next step.
pub(crate) fn run(command: Command) -> Result<String> {
    match command {
        Command::Init { dir, valid } => init(Files::new(dir), valid.0),
        Command::Issue { role, name, dir, valid } => {
            issue(Files::new(dir), role, name.unwrap_or_else(|| role.name().to_owned()), valid.0)
        }
    }
}

fn init(files: Files, valid: Duration) -> Result<String> {
    files.ensure_missing(AUTHORITY)?;

    let authority = Authority::new()?;
    files.write_authority(&authority.certificate(Validity::from_now(valid))?, &authority.key())?;

    let directory = shell_word(files.path().display());
    Ok(format!(
        "Created a certificate authority:\n\n  \
         {}  the certificate; copy it to every node, gateway and administrator\n  \
         {}  the private key that signs certificates; keep it secret\n\n\
         Next, issue a certificate for each node, gateway and administrator:\n\n  \
         roadstead cluster tls issue --dir {directory} --role node --name node-1\n  \
         roadstead cluster tls issue --dir {directory} --role gateway --name gateway-1\n  \
         roadstead cluster tls issue --dir {directory} --role admin --name admin\n",
        files.authority().display(),
        files.authority_key().display()
    ))
}

fn issue(files: Files, role: ProcessRole, name: String, valid: Duration) -> Result<String> {
    files.ensure_missing(&name)?;

    let (certificate, key) = files.read_authority()?;
    let subject = Subject { roles: vec![role], name: name.clone(), validity: Validity::from_now(valid) };
    let issued = Authority::from_key(&key)?.issue(&subject)?;

    // The new certificate is verified against the authority's certificate before anything is written. This fails if
    // `ca.key` and `ca.pem` do not belong together, or if the authority has expired.
    if let Err(reason) = verify(&certificate, &issued.certificate, role) {
        bail!(
            "a certificate signed with {} is not valid under {}: {reason}; the two files belong to different CAs, or \
             the CA has expired",
            files.authority_key().display(),
            files.authority().display()
        );
    }

    files.write(&name, &issued.certificate, &issued.key)?;
    Ok(format!(
        "Issued a certificate for the role {role}:\n\n  {}\n  {}  its private key\n\nNext, use both files together \
         with the CA certificate. Do not copy the CA's private key:\n\n  {}\n",
        files.certificate(&name).display(),
        files.key(&name).display(),
        example_command(&files, role, &name)
    ))
}

/// Builds an example command line that shows the user how to use the newly issued certificate.
fn example_command(files: &Files, role: ProcessRole, name: &str) -> String {
    let ca = shell_word(files.authority().display());
    let certificate = shell_word(files.certificate(name).display());
    let key = shell_word(files.key(name).display());
    match role {
        ProcessRole::Admin => format!(
            "export ROADSTEAD_ADMIN_CA={ca} ROADSTEAD_ADMIN_CERTIFICATE={certificate} ROADSTEAD_ADMIN_KEY={key}\n  \
             roadstead cluster status --node HOST:PORT"
        ),
        _ => format!("roadstead {role} --cluster-ca {ca} --cluster-certificate {certificate} --cluster-key {key} ..."),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A name never leads out of the folder, hides a file, or collides with the authority.
        #[test]
        fn names_are_file_names_in_the_folder(name in "[a-zA-Z0-9._/-]{0,8}|ca|\\PC{0,70}") {
            if is_name(&name) {
                let files = Files::new("folder".into());
                for path in [files.certificate(&name), files.key(&name)] {
                    prop_assert_eq!(path.parent(), Some(files.path()));
                    prop_assert!(path != files.authority() && path != files.authority_key());
                    let file = path.file_name().unwrap().to_str().unwrap();
                    prop_assert!(file.starts_with(&*name) && !file.starts_with('.'), "{}", file);
                }
            }
        }
    }

    #[test]
    fn host_names_are_accepted() {
        for name in ["node", "node-1", "gw.eu-central-1", "A", "1"] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "ca", ".hidden", "-x", "a/b", "..", "a b", &"a".repeat(65)] {
            assert!(!is_name(name), "{name}");
        }
    }
}
