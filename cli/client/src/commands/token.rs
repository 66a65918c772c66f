//! `roadstead token`: creates, lists, rotates and revokes access tokens.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use roadstead_api::endpoints::Endpoint;
use roadstead_api::{GroupName, GroupQuery, Role, RotateToken, RotatedToken, Time, Token, TokenSpec, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::{named, seconds};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::token::ADMIN_TOKEN_NAME;
use roadstead_proto::text::shell_word;
use roadstead_proto::time::Timestamp;
use serde_json::json;

use crate::confirmation::ensure_confirmed;
use crate::consent::{Acceptance, Consent, can_ask};
use crate::error::{InputError, Result};
use crate::find::{Named, identify};
use crate::machines;
use crate::names::{GROUP, NamedColumn, Names};
use crate::output::{CommandOutput, age_or, cell, joined, properties, time, time_or};

/// How long after its last use a token counts as in use, so that revoking it at a terminal needs a confirmation.
const TOKEN_IN_USE_FOR: Duration = Duration::from_hours(1);

impl Named for Token {
    const KIND: &'static str = "token";
    const LIST: Endpoint<(), GroupQuery, Vec<Self>> = v1::LIST_TOKENS;
    const SHOW: Endpoint<u64, (), Self> = v1::SHOW_TOKEN;

    fn id(&self) -> u64 {
        self.id
    }

    fn group(&self) -> u64 {
        self.group_id
    }

    fn name(&self) -> &str {
        &self.name
    }
}

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List tokens, without their secrets
    List {
        /// Only include this group, by ID or path
        #[arg(long)]
        group: Option<GroupName>,
    },
    /// Show a token without its secret, and the machines that still use a previous secret
    Show {
        /// The token, by ID or name
        token: String,
    },
    /// Create a token; its secret is shown only once
    Create {
        /// The name, which must not be in use
        name: String,
        /// The token's group, by ID or path
        #[arg(long, default_value = "default")]
        group: GroupName,
        /// The token's role
        #[arg(long, value_parser = named(Role::ALL, Role::name), default_value = "reader")]
        role: Role,
        /// Create a worker token, which can only run this check
        #[arg(long, value_name = "NAME", conflicts_with = "role")]
        check: Option<String>,
        /// Let the worker run the check for all groups, and pull their images to do so
        #[arg(long, requires = "check")]
        all_groups: bool,
        /// How long the token is valid, or `never` for no expiry [default: 90d]
        #[arg(long, alias = "expires", value_name = "DURATION", value_parser = lifetime)]
        expires_in: Option<Lifetime>,
        /// Write the secret to this file instead of showing it; a new file is readable only by you
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Explain how to replace a token, which cannot be changed
    #[command(hide = true)]
    Update {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        arguments: Vec<String>,
    },
    /// Revoke a token
    ///
    /// At a terminal, the command asks first if the token was used in the last hour. It fails if a gateway has not
    /// confirmed the revocation, and may still accept the token.
    Revoke {
        /// The ID or name
        token: String,
        /// Do not ask, even at a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Give a token a new secret; it keeps its name, role, rules and team
    ///
    /// Earlier secrets keep working during the overlap, so that you can distribute the new one without failing pulls.
    /// The token `admin` has no overlap: its previous secret is never accepted again. Without an overlap, the command
    /// delivers the new secret, and then fails if a gateway may still accept the previous one.
    Rotate(RotateFlags),
}

#[derive(Debug, clap::Args)]
pub struct RotateFlags {
    /// The ID or name
    token: String,
    /// How long earlier secrets keep working; use 0s after a leak [default: 7d]
    #[arg(long, value_name = "DURATION")]
    overlap: Option<DurationText>,
    /// How long the new secret is valid, or `never` for no expiry [default: the lifetime of the current secret]
    #[arg(long, alias = "expires", value_name = "DURATION", value_parser = lifetime)]
    expires_in: Option<Lifetime>,
    /// Write the new secret to this file instead of showing it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// How long a new token is valid.
#[derive(Debug, Clone, Copy)]
pub enum Lifetime {
    Limited(DurationText),
    Unlimited,
}

impl Lifetime {
    fn seconds(self) -> Option<i64> {
        match self {
            Self::Limited(duration) => Some(seconds(duration)),
            Self::Unlimited => None,
        }
    }
}

fn lifetime(text: &str) -> Result<Lifetime, String> {
    if text == "never" {
        return Ok(Lifetime::Unlimited);
    }
    text.parse::<DurationText>().map(Lifetime::Limited).map_err(|error| format!("{error}, or `never`"))
}

pub async fn run(api: &Api, command: Command, say: impl Fn(CommandOutput)) -> Result<()> {
    say(match command {
        Command::List { group } => {
            let query = GroupQuery { group_id: group };
            let all = api.list("list tokens", v1::LIST_TOKENS.fields(&query)).await?;
            let names = Names::of_groups(api).await?;
            let none = "No tokens; create one with `roadstead token create NAME`.";
            CommandOutput::list(&names.columns(&LIST_COLUMNS), all, none)
        }
        Command::Show { token } => show(api, &token).await?,
        Command::Update { .. } => bail!(InputError::Invalid(
            "a token cannot be updated. To change when it expires, run `roadstead token rotate NAME --expires-in \
             DURATION`. To change anything else, create a new token and revoke the old one"
                .to_owned()
        )),
        Command::Create { name, group, role, check, all_groups, expires_in, out, acceptance } => {
            let fields = TokenSpec {
                token: None,
                name,
                group_id: group,
                role,
                check,
                all_groups: all_groups.then_some(true),
                expires_at: None,
                expires_in_seconds: expires_in.and_then(Lifetime::seconds),
                never_expires: Some(matches!(expires_in, Some(Lifetime::Unlimited))),
            };

            // The server returns the secret only once, so everything that can fail is done first.
            let file = out.map(SecretFile::open).transpose().context("no token was created")?;
            let names = Names::of_groups(api).await?;
            let created = acceptance.call(api, "create the token", v1::CREATE_TOKEN.fields(&fields)).await?;

            let is_replaced = file.as_ref().is_some_and(|file| file.existing.is_some());
            if let Some(path) = file.and_then(|file| file.save(&created.token)) {
                let replaced =
                    if is_replaced { format!("Replaced the existing file {path}.\n") } else { String::new() };
                let details = properties(&names.columns(&COLUMNS), &created.common);
                let text = format!("{details}\n{replaced}The secret is in {path}.\n");
                say(CommandOutput::new(text, json!({"id": created.common.id, "file": path})));
                return Ok(());
            }

            let usage = match &created.common.check {
                Some(check) => format!(
                    "Give it to the worker as ROADSTEAD_TOKEN:\n\n  roadstead check run {} -- PROGRAM …",
                    cell(check)
                ),
                None => format!(
                    "Sign in with the token as the password:\n\n  docker login --username ci {}",
                    shell_word(api.host())
                ),
            };
            let text = format!(
                "\n{usage}\n\nCopy the token now, because it is not shown again:\n\n{}\n",
                cell(&created.token)
            );
            CommandOutput::new(properties(&names.columns(&COLUMNS), &created.common), created.into_json()).and(&text)
        }
        Command::Revoke { token, yes } => return revoke(api, &token, Consent { yes }, say).await,
        Command::Rotate(flags) => return rotate(api, flags, say).await,
    });
    Ok(())
}

async fn show(api: &Api, token: &str) -> Result {
    let token = identify::<Token>(api, token).await?;
    let found = api.call(format!("show token {token}"), v1::SHOW_TOKEN.id(token.id)).await?;
    let outdated = api.call("look for previous secrets in use", v1::SHOW_OUTDATED_MACHINES.id(token.id)).await?;

    let text = properties(&Names::of_groups(api).await?.columns(&COLUMNS), &found)
        + &machines::text("These machines still use a previous secret:", &outdated);
    let mut json = found.into_json();
    json["outdated_machines"] = outdated.into_json();
    Ok(CommandOutput::new(text, json))
}

/// Describes what revoking the token would break. `None` unless it is in use.
fn recent_use(token: &Token, now: Timestamp) -> Option<String> {
    let used_at = token.last_used_at.as_ref()?;
    if now.since(Time::parse(used_at.as_str())?) > TOKEN_IN_USE_FOR {
        return None;
    }

    Some(format!(
        "Token `{}` was last used at {} UTC. Pulls and API requests that use it will fail, and you cannot undo this. \
         To replace its secret without failing them, use `roadstead token rotate`.",
        token.name,
        time(used_at)
    ))
}

async fn revoke(api: &Api, token: &str, consent: Consent, say: impl Fn(CommandOutput)) -> Result<()> {
    let token = identify::<Token>(api, token).await?;

    let found = api.call(format!("show token {token}"), v1::SHOW_TOKEN.id(token.id)).await?;
    let now = SystemClock.now();
    let mut lockout = None;
    if found.role == Role::Admin {
        let all = api.list("list the tokens", v1::LIST_TOKENS.unfiltered()).await?;
        lockout = found.lockout_warning(&all, now);
    }

    // A script is never refused, because a leaked token is always in use.
    if can_ask() && !consent.yes {
        consent.ask(lockout.map(str::to_owned).into_iter().chain(recent_use(&found, now)))?;
    } else if let Some(warning) = lockout {
        progress(format_args!("{warning}"));
    }

    let revoked = api.call(format!("revoke token {token}"), v1::REVOKE_TOKEN.id(token.id)).await?;

    let json = json!({"revoked": token.id, "unconfirmed_gateways": revoked.unconfirmed_gateways});
    say(CommandOutput::new(format!("Revoked token {token}.\n"), json));
    ensure_confirmed(&revoked.unconfirmed_gateways)
}

async fn rotate(api: &Api, flags: RotateFlags, say: impl Fn(CommandOutput)) -> Result<()> {
    let RotateFlags { token, overlap, expires_in, out } = flags;
    let has_overlap = token != ADMIN_TOKEN_NAME && overlap.is_none_or(|overlap| !overlap.0.is_zero());
    let request = if token == ADMIN_TOKEN_NAME {
        if overlap.is_some() || expires_in.is_some() {
            bail!(InputError::Invalid("the admin token has no overlap and never expires".to_owned()));
        }
        v1::ROTATE_ADMIN_TOKEN
    } else {
        let fields = RotateToken {
            overlap_seconds: overlap.map(|overlap| seconds(overlap).unsigned_abs()),
            expires_in_seconds: expires_in.and_then(Lifetime::seconds),
            never_expires: Some(matches!(expires_in, Some(Lifetime::Unlimited))),
            if_issued_at: None,
        };
        v1::ROTATE_TOKEN.id(identify::<Token>(api, &token).await?.id).fields(&fields)
    };

    // The server returns the secret only once, so everything that can fail is done first.
    let file = out.map(SecretFile::open).transpose().context("the token is unchanged")?;
    let names = Names::of_groups(api).await?;
    let rotated = api.call("rotate the token", request).await?;
    let RotatedToken { new, unconfirmed_gateways } = RotatedToken::clone(&rotated);

    let previous = match &new.common.previous_expires_at {
        Some(end) => format!("The previous secret works until {} UTC.", time(end)),
        None if unconfirmed_gateways.is_empty() => "The previous secret no longer works.".to_owned(),
        None => "The previous secret has been revoked.".to_owned(),
    };
    let summary = format!("Rotated token `{}`. {previous}\n", cell(&new.common.name));

    // The secret is delivered first, whatever the gateways have confirmed.
    if let Some(path) = file.and_then(|file| file.save(&new.token)) {
        let json = json!({"id": new.common.id, "file": path, "unconfirmed_gateways": unconfirmed_gateways});
        say(CommandOutput::new(format!("{summary}The new secret is in {path}.\n"), json));
    } else {
        let text =
            format!("\n{summary}\nCopy the new secret now, because it is not shown again:\n\n{}\n", cell(&new.token));
        say(CommandOutput::new(properties(&names.columns(&COLUMNS), &new.common), rotated.into_json()).and(&text));
    }

    if !has_overlap {
        return ensure_confirmed(&unconfirmed_gateways);
    }
    if !unconfirmed_gateways.is_empty() {
        progress(format_args!("these gateways may not accept the new secret yet: {}", joined(&unconfirmed_gateways)));
    }
    Ok(())
}

/// The file that `--out` names. It is neither created nor changed until the secret is saved.
struct SecretFile {
    path: PathBuf,
    existing: Option<File>,
}

impl SecretFile {
    fn open(path: PathBuf) -> Result<Self> {
        // A new file is created only to see whether that is possible.
        let existing = match create_token_file(&path) {
            Ok(_) => fs::remove_file(&path).map(|()| None),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open_token_file(&path).map(Some),
            Err(error) => Err(error),
        };
        let existing = existing.with_context(|| format!("cannot open {} for the new secret", path.display()))?;
        Ok(Self { path, existing })
    }

    /// Writes the secret, and returns the file's path. After a failure, the caller must show the secret instead.
    fn save(self, secret: &str) -> Option<String> {
        let path = self.path.display().to_string();
        let written = match self.existing {
            Some(file) => overwrite(file, secret),
            None => write_new(&self.path, secret),
        };
        if let Err(error) = written {
            progress(format_args!("cannot write {path}: {error}; store the secret yourself"));
            return None;
        }
        Some(path)
    }
}

fn create_token_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Writes a new file, and removes it again if it is incomplete.
fn write_new(path: &Path, token: &str) -> io::Result<()> {
    let written = overwrite(create_token_file(path)?, token);
    if written.is_err() {
        let _ = fs::remove_file(path);
    }
    written
}

/// Opens the file to overwrite it in place, so that its owner does not change.
fn open_token_file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;

    // If the file is open to all users, the permission bits for "others" are cleared. The group bits are kept, because
    // the server may read the file as a member of its Unix group.
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.mode() & 0o007 != 0 {
        file.set_permissions(Permissions::from_mode(metadata.mode() & 0o770))?;
    }
    Ok(file)
}

fn overwrite(mut file: File, token: &str) -> io::Result<()> {
    // The file is not emptied first, so that a failed write does not lose the previous secret.
    let line = format!("{token}\n");
    file.set_len(line.len() as u64)?;
    file.write_all(line.as_bytes())?;
    file.sync_all()
}

const LIST_COLUMNS: [NamedColumn<Token>; 6] = [
    ("ID", |token, _| cell(token.id)),
    (GROUP, |token, names| names.group(token.group_id)),
    ("NAME", |token, _| cell(&token.name)),
    ("ROLE", |token, _| cell(token.permissions())),
    ("EXPIRES", |token, _| age_or(token.expires_at.as_ref(), "never")),
    ("USED", |token, _| age_or(token.last_used_at.as_ref(), "never")),
];

const COLUMNS: [NamedColumn<Token>; 7] = [
    ("ID", |token, _| cell(token.id)),
    (GROUP, |token, names| names.group(token.group_id)),
    ("NAME", |token, _| cell(&token.name)),
    ("ROLE", |token, _| cell(token.permissions())),
    ("CREATED", |token, _| time(&token.created_at)),
    ("EXPIRES", |token, _| time_or(token.expires_at.as_ref(), "never")),
    ("USED", |token, _| time_or(token.last_used_at.as_ref(), "never")),
];
