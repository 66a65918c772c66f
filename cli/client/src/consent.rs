//! Asks the user before a change. [`Consent`] is for what a command deletes or grants by its nature. [`Acceptance`] also
//! covers the hazards that the server finds.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};

use anyhow::{bail, ensure};
use roadstead_api::hazard::{AcceptedHazards, Hazard, PreviewFields, PreviewStep, fingerprint};
use roadstead_api::{Request, v1};
use roadstead_cli_common::api::{Api, ApiError, Received};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::implied_server;
use roadstead_cli_common::text_forms::{fitted, shown, terminal};
use serde::de::DeserializeOwned;

use crate::error::{InputError, Result};

const CHANGED: &str = "Something has changed on the server since that question.";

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

    /// Like [`Self::ask`], for consequences that depend on the server's state. A prompt can stay open for hours, so they are
    /// read again after the answer, and the user is asked again if they have changed.
    pub(crate) async fn ask_about(self, consequences: impl AsyncFn() -> Result<Vec<String>>) -> Result<()> {
        if self.yes {
            return Ok(());
        }

        let mut confirmed = Vec::new();
        loop {
            let current = consequences().await?;
            let fingerprints: Vec<String> = current.iter().map(|sentence| fingerprint(sentence)).collect();
            if fingerprints.iter().all(|one| confirmed.contains(one)) {
                return Ok(());
            }
            if !confirmed.is_empty() {
                progress(format_args!("{CHANGED}"));
            }
            self.ask(current)?;
            confirmed = fingerprints;
        }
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
        self.call_accepting(api, self.accepted(), action, request).await
    }

    /// An answer covers only the hazards that were shown. If others have appeared meanwhile, the user is asked again.
    pub(crate) async fn call_accepting<T: DeserializeOwned>(
        &self,
        api: &Api,
        mut accepted: AcceptedHazards,
        action: impl Display,
        request: Request<T>,
    ) -> Result<Received<T>> {
        loop {
            let error = match api.accepting(accepted.clone()).call(&action, request.clone()).await {
                Err(error) if error.hazards().iter().any(|hazard| !accepted.accepts(hazard)) => error,
                result => return Ok(result?),
            };

            self.confirm(Vec::new(), error.hazards())?;
            accepted = accepted.and_shown(error.hazards());
        }
    }

    /// Prepares a command that makes several changes. Fails if the server would refuse one of them, and asks about their
    /// hazards, so that the command stops before its first request. Returns the hazards that the requests may have.
    pub(crate) async fn check_all(&self, api: &Api, action: &str, steps: Vec<PreviewStep>) -> Result<AcceptedHazards> {
        let preview = api.call(action, v1::PREVIEW_CHANGES.fields(&PreviewFields { steps })).await?.into_value();
        if let Some(refusal) = preview.refusal {
            return Err(ApiError::of_preview(action, refusal.error).into());
        }

        self.confirm(Vec::new(), &preview.hazards)?;
        Ok(self.accepted().and_shown(&preview.hazards))
    }

    /// Asks once about the consequences and the hazards of several requests. Returns the hazards that they may have.
    pub(crate) async fn ask_about_all(
        &self,
        api: &Api,
        consequences: Vec<String>,
        action: impl Display,
        steps: Vec<PreviewStep>,
    ) -> Result<AcceptedHazards> {
        if self.accepted().is_all() {
            return Ok(AcceptedHazards::all());
        }

        let preview = api.call(action, v1::PREVIEW_CHANGES.fields(&PreviewFields { steps })).await?;
        self.confirm(consequences, &preview.hazards)?;
        Ok(self.accepted().and_shown(&preview.hazards))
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

        let accepted = self.ask_about_all(api, consequences, &action, vec![request.clone().into()]).await?;
        self.call_accepting(api, accepted, action, request).await
    }
}
