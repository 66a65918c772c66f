//! The pages that ask for confirmation: before a destructive action, and when the server reports hazards.

use askama::Template;
use roadstead_api::hazard::{AcceptedHazards, Hazard, fingerprint};

use crate::fields::Fields;
use crate::format::LocalClock;
use crate::submissions::SUBMISSION;

const ANSWER: &str = "confirmed";
/// The field with a fingerprint of the question that was shown.
const ASKED: &str = "asked";
/// The field of any form that lists the hazards which the visitor has accepted.
const ACCEPTED: &str = "accept_hazards";

pub struct Question {
    /// The question, such as "Purge 2 images?". Without the question mark, it is also the label of the confirm button.
    pub title: String,
    /// Explains what is deleted, what is kept, and how to get the deleted things back.
    pub consequence: String,
    /// The URL that the cancel button leads to.
    pub back: String,
    /// A name that the visitor must type to confirm. It is set for actions after which pulls would fail.
    pub typed: Option<String>,
    /// Sentences about past pulls and sizes. They change with every pull, so a confirmation does not depend on them.
    figures: Option<String>,
}

#[derive(Template)]
#[template(path = "components/question.html")]
pub struct QuestionPage<'a> {
    question: &'a Question,
    hazards: &'a [Hazard],
    clock: &'a LocalClock,
    form: Fields,
    is_outdated: bool,
}

impl QuestionPage<'_> {
    fn is_mistyped(&self) -> bool {
        self.form.has(ANSWER) && !self.question.has_answer(&self.form)
    }
}

impl Question {
    /// Creates a confirmation question that needs only a click, and no typed name.
    pub fn new(title: impl ToString, consequence: impl ToString, back: impl ToString) -> Self {
        let (title, consequence, back) = (title.to_string(), consequence.to_string(), back.to_string());
        Self { title, consequence, back, typed: None, figures: None }
    }

    #[must_use]
    pub fn must_type(self, name: &str) -> Self {
        Self { typed: Some(name.to_owned()), ..self }
    }

    #[must_use]
    pub fn with_figures(self, figures: impl Into<Option<String>>) -> Self {
        Self { figures: figures.into(), ..self }
    }

    /// Whether the visitor has confirmed this very question, and not one that said something else.
    pub fn is_answered(&self, form: &Fields) -> bool {
        self.has_answer(form) && !self.is_outdated(form)
    }

    fn has_answer(&self, form: &Fields) -> bool {
        form.text(ANSWER) == self.typed.as_deref().map_or("yes", str::trim)
    }

    fn is_outdated(&self, form: &Fields) -> bool {
        form.has(ASKED) && form.text(ASKED) != self.fingerprint()
    }

    fn fingerprint(&self) -> String {
        fingerprint(&format!("{} {}", self.title, self.consequence))
    }

    /// The page that asks this question. Its answer also accepts `hazards`.
    pub fn page<'a>(&'a self, form: &Fields, hazards: &'a [Hazard], clock: &'a LocalClock) -> QuestionPage<'a> {
        let is_outdated = self.is_outdated(form);
        let form = also_accepting(form, hazards).with(ASKED, self.fingerprint());
        QuestionPage { question: self, hazards, clock, form, is_outdated }
    }
}

pub fn accepted_hazards(form: &Fields) -> AcceptedHazards {
    form.parsed(ACCEPTED).unwrap_or_default()
}

/// The form again, accepting `hazards` too.
fn also_accepting(form: &Fields, hazards: &[Hazard]) -> Fields {
    form.clone().with(ACCEPTED, accepted_hazards(form).and_shown(hazards))
}

/// Shows the hazards for which a form was refused, and offers to submit it again.
#[derive(Template)]
#[template(path = "components/hazards.html")]
pub struct HazardPage<'a> {
    hazards: &'a [Hazard],
    clock: &'a LocalClock,
    form: Fields,
    back: String,
}

impl<'a> HazardPage<'a> {
    /// `path` is the address of the form. Cancelling leads to the page of its object, such as `/ui/upstreams/2`.
    pub fn new(hazards: &'a [Hazard], form: &Fields, path: &str, clock: &'a LocalClock) -> Self {
        let back = path.split('/').take(4).collect::<Vec<_>>().join("/");
        Self { hazards, clock, form: also_accepting(form, hazards), back }
    }
}
