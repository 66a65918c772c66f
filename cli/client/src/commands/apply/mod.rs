//! `roadstead apply`: compares the configuration in a file with that of the server, plans the steps that
//! remove the difference, and sends them as one transaction.

mod deletions;
mod diff;
mod file;
pub(crate) mod passwords;
mod plan;
mod prune;
pub(crate) mod render;
mod rules;
mod schedules;
pub(crate) mod server_state;
mod sign_in;
mod steps;
mod tables;
mod transaction;
mod webhooks;

use std::ffi::OsString;
use std::path::PathBuf;

use roadstead_api::hazard::Hazard;
use roadstead_api::{Effect, Rule};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::progress;
use serde_json::json;

use self::plan::plan;
use self::server_state::ServerState;
use self::steps::{Permission, Plan};
use self::transaction::Transaction;
use crate::consent::Acceptance;
use crate::error::Result;
use crate::output::{CommandOutput, cell};

/// A confirmation names up to this many hazards one by one. For more, a request's header only has room for their kinds.
const NAMED_HAZARDS_MAX: usize = 200;

pub(crate) const LONG_ABOUT: &str = "\
Apply a configuration file, either whole or not at all. Applying the same file again changes nothing.

Prints a line for each difference: + for created, ~ for changed, - for removed. Objects that are not in the file are
kept unless you pass --prune. Settings that the file omits are left unchanged.

  [[upstream]]
  name = \"hub\"
  url = \"https://registry-1.docker.io\"
  ttl = \"5m\"
  username = \"example\"
  password_env = \"HUB_PASSWORD\"
  filters = [{ effect = \"deny\", image = \"internal/**\" }]

  [[registry]]
  name = \"ci\"
  upstreams = [\"hub\"]

  [[group]]
  path = \"default\"
  rules = [{ effect = \"cooldown\", image = \"**\", delay = \"3d\" }]
  teams.shop = [\"acme/shop-*\", \"token:shop\"]

  [[webhook]]
  name = \"chat\"
  address_env = \"CHAT_URL\"

  [[identity_provider]]
  name = \"github\"
  kind = \"github\"
  issuer = \"https://token.actions.githubusercontent.com\"
  audience = \"roadstead\"
  rules = [{ claims = { repository = \"acme/*\" }, role = \"reader\" }]

`roadstead export` prints the current state in this format. The server never returns passwords, so they cannot be
compared. A password is sent only when its upstream is new, when the user name or URL changes, or when you pass
--rotate-passwords.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The configuration file, or - for standard input
    #[arg(short, long)]
    file: PathBuf,
    /// Print the changes without making them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    permission: Permission,
    #[command(flatten)]
    acceptance: Acceptance,
}

pub async fn run(
    api: &Api,
    flags: Flags,
    variable: &impl Fn(&str) -> Option<OsString>,
    say: impl Fn(CommandOutput),
) -> Result<()> {
    let Flags { file, dry_run, permission, acceptance } = flags;
    let desired = file::read(&file, variable)?;
    let mut actual = ServerState::fetch(api).await?;
    // The file may create the second group.
    actual.is_only_group &= desired.all_groups().all(|group| actual.normalized(group) == tables::default_group());

    let plan = plan(&desired, &actual, permission)?;
    if plan.0.is_empty() {
        say(CommandOutput::new("Nothing to do.\n", json!({"changes": [], "applied": true})));
        return Ok(());
    }

    // Without anyone to ask, the server examines the plan when it applies it. But passwords are tested before that, and
    // must not be sent anywhere for a plan that is refused.
    let transaction = Transaction::new(&desired, &actual, &plan);
    let is_shown = dry_run || !acceptance.is_unattended();
    let hazards = if is_shown || passwords::are_tested(&plan) {
        examine(api, &transaction, &plan, dry_run).await?
    } else {
        Vec::new()
    };

    // The server tries the rules without the new upstreams and registries. It would miss their hosts and the
    // replacements that they serve, and report false doubts.
    let adds_objects = plan.adds_upstreams_or_registries();
    let should_check = |rule: &Rule, may_affect_pulls: bool| {
        if adds_objects {
            return may_affect_pulls && rule.effect != Effect::Replace;
        }
        may_affect_pulls || dry_run
    };
    let mut consequences = deletions::of_plan(&actual, &plan);
    if is_shown {
        consequences.extend(rules::doubts(api, &desired.rules, &actual, should_check).await);
    }

    if dry_run {
        if adds_objects && !desired.rules.is_empty() {
            let note = "The hazards of the rules were examined, but some likely mistakes in them can be found only once the \
                        new upstreams and registries exist.";
            consequences.push(note.to_owned());
        }
        consequences.extend(hazards.iter().map(|hazard| format!("Hazard {}: {}", hazard.kind, hazard.message)));
        let footer = lines(&consequences) + "Nothing was changed, because this is a dry run.\n";
        say(plan_output(&plan, Stage::Planned, &footer));
        return Ok(());
    }

    if is_shown && !(consequences.is_empty() && hazards.is_empty()) {
        say(plan_output(&plan, Stage::Planned, ""));
    }
    let kinds = acceptance.confirm(consequences, &hazards)?;
    let accepted = if hazards.len() > NAMED_HAZARDS_MAX { kinds } else { acceptance.accepted().and_shown(&hazards) };

    passwords::test(api, &desired, &actual, &plan).await?;
    if let Err(error) = transaction.commit(&api.accepting(accepted)).await {
        if acceptance.is_unattended() {
            acceptance.confirm(Vec::new(), error.hazards())?;
        }
        return Err(reported(&plan, error).into());
    }

    let every_rule = |_: &Rule, _: bool| true;
    let remaining_doubts = rules::doubts(api, &desired.rules, &actual, every_rule).await;
    say(applied_output(&plan, &remaining_doubts));
    Ok(())
}

/// Returns the hazards of a plan, or fails if the server would refuse it.
async fn examine(api: &Api, transaction: &Transaction<'_>, plan: &Plan, dry_run: bool) -> Result<Vec<Hazard>> {
    match transaction.examine(api).await {
        Ok(hazards) => Ok(hazards),
        // A dry run may use a token that cannot make the changes.
        Err(ApiError::Forbidden { .. }) if dry_run => {
            progress(format_args!("This token cannot make these changes, so the plan may have additional hazards."));
            Ok(Vec::new())
        }
        Err(error) => Err(reported(plan, error).into()),
    }
}

/// Shows the plan if the server has refused it. After another error, its outcome may be unknown.
fn reported(plan: &Plan, error: ApiError) -> ApiError {
    if matches!(error, ApiError::Refused { .. } | ApiError::Forbidden { .. } | ApiError::NotFound { .. }) {
        progress(format_args!("{plan}\nNothing was changed, because the server refuses this plan.\n"));
    }
    error
}

/// Whether the steps of a plan have been executed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Planned,
    Applied,
}

fn lines(sentences: &[String]) -> String {
    sentences.iter().map(|sentence| cell(sentence) + "\n").collect()
}

fn applied_output(plan: &Plan, doubts: &[String]) -> CommandOutput {
    let mut footer = lines(doubts) + "Done.\n";
    if plan.creates_registries() {
        footer += "Run `roadstead registry list` to see the pull prefixes of the new registries.\n";
    }
    plan_output(plan, Stage::Applied, &footer)
}

fn plan_output(plan: &Plan, stage: Stage, footer: &str) -> CommandOutput {
    let separator = if footer.is_empty() { "" } else { "\n" };
    let text = format!("{plan}{separator}{footer}");

    let changes: Vec<_> = plan.lines().collect();
    let applied = stage == Stage::Applied;
    CommandOutput::new(text, json!({"changes": changes, "applied": applied}))
}
