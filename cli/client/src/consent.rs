//! Asks the user before a change. [`Consent`] is for what a command deletes or grants by its nature. [`Acceptance`] also
//! covers the hazards that the server finds.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};

use anyhow::{bail, ensure};
use roadstead_api::hazard::{AcceptedHazards, Hazard, PreviewFields};
use roadstead_api::{Request, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::implied_server;
use roadstead_cli_common::text_forms::{fitted, shown, terminal};
use serde::de::DeserializeOwned;

use crate::error::{InputError, Result};

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Consent {
    /// Skip confirmation prompts; without this flag, a command that needs confirmation fails if there is no terminal
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl Consent {
    /// Succeeds if there is no consequence, or if the user accepts all. Each consequence is a sentence.
    pub(crate) fn ask(self, consequences: impl IntoIterator<Item = String>) -> Result<()> {
        self.ask_or_advise(consequences, "--yes")
    }

    /// `flags` is the advice for a script.
    fn ask_or_advise(self, consequences: impl IntoIterator<Item = String>, flags: &str) -> Result<()> {
        let consequences: Vec<_> = consequences.into_iter().map(|sentence| shown(&sentence)).collect();
        if self.yes || consequences.is_empty() {
            return Ok(());
        }
        implied_server::announce();
        if !can_ask() {
            bail!("nothing was changed. {} To confirm, run the command again with {flags}", consequences.join(" "));
        }
        let text = fitted(&consequences.join("\n"), terminal::widths().stderr);
        write!(io::stderr(), "{text}\nContinue? [y/N] ")?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer).map_err(InputError::Stdin)?;
        ensure!(["y", "yes"].contains(&&*answer.trim().to_lowercase()), "nothing was changed");
        Ok(())
    }
}

/// Whether a person at a terminal can answer a prompt.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

// The flags of a command whose change can have hazards.
#[derive(Debug, Clone, clap::Args)]
pub struct Acceptance {
    #[command(flatten)]
    consent: Consent,
    /// Skip prompts and accept only these kinds of hazard, such as `cache_lost,source_changed` or `none`; any other
    /// kind fails the command
    #[arg(long, value_name = "KINDS")]
    accept: Vec<AcceptedHazards>,
}

impl Acceptance {
    /// Whether the flags answer every question.
    pub(crate) fn is_unattended(&self) -> bool {
        self.consent.yes || !self.accept.is_empty()
    }

    /// The kinds that the flags accept. `--accept` limits `--yes`.
    pub(crate) fn accepted(&self) -> AcceptedHazards {
        if self.consent.yes && self.accept.is_empty() {
            return AcceptedHazards::all();
        }
        self.accept.iter().flat_map(AcceptedHazards::kinds).collect()
    }

    /// Asks once about the plain consequences and the hazards of a change. Returns the kinds that it may have.
    pub(crate) fn confirm(&self, consequences: Vec<String>, hazards: &[Hazard]) -> Result<AcceptedHazards> {
        let accepted = self.accepted();
        let needed = accepted.and(hazards);
        let open = hazards.iter().filter(|hazard| !accepted.contains(hazard.kind));
        let messages: Vec<String> = open.map(|hazard| hazard.message.clone()).collect();

        if self.is_unattended() {
            ensure!(
                messages.is_empty(),
                "nothing was changed. {} To confirm, run the command again with --accept {needed}",
                shown(&messages.join(" "))
            );
            return Ok(accepted);
        }

        let flags = if messages.is_empty() { "--yes".to_owned() } else { format!("--yes, or --accept {needed}") };
        self.consent.ask_or_advise(consequences.into_iter().chain(messages), &flags)?;
        Ok(needed)
    }

    /// Makes a change. If the server reports hazards, asks the user, and repeats the request.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        api: &Api,
        action: impl Display,
        request: Request<T>,
    ) -> Result<Received<T>> {
        let error = match api.accepting(self.accepted()).call(&action, request.clone()).await {
            Err(error) if !error.hazards().is_empty() => error,
            result => return Ok(result?),
        };

        let accepted = self.confirm(Vec::new(), error.hazards())?;
        Ok(api.accepting(accepted).call(action, request).await?)
    }

    /// Makes a change that needs a confirmation even without hazards. Those are previewed, so that one question is enough.
    pub(crate) async fn ask_and_call<T: DeserializeOwned>(
        &self,
        api: &Api,
        consequences: Vec<String>,
        action: impl Display,
        request: Request<T>,
    ) -> Result<Received<T>> {
        if self.is_unattended() || consequences.is_empty() {
            return self.call(api, action, request).await;
        }

        let fields = PreviewFields { steps: vec![request.clone().into()] };
        let preview = api.call(&action, v1::PREVIEW_CHANGES.fields(&fields)).await?;
        let accepted = self.confirm(consequences, &preview.hazards)?;
        Ok(api.accepting(accepted).call(action, request).await?)
    }
}
