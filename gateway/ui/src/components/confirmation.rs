//! The confirmation before something is lost.

use askama::Template;

use crate::fields::Fields;

const ANSWER: &str = "confirmed";

pub struct Question {
    /// Such as "Purge 2 images?". Without the question mark, it is also the label of the button.
    pub title: String,
    /// What goes, what stays, and how it comes back.
    pub consequence: String,
    /// The label of the safe button, such as "Keep them".
    pub keep: &'static str,
    /// Where the safe button leads.
    pub back: String,
    /// A name that has to be typed, if pulls would fail afterwards.
    pub typed: Option<String>,
}

#[derive(Template)]
#[template(path = "components/question.html")]
pub struct QuestionPage<'a> {
    question: &'a Question,
    form: &'a Fields,
}

impl Question {
    pub fn is_answered(&self, form: &Fields) -> bool {
        form.text(ANSWER) == self.typed.as_deref().map_or("yes", str::trim)
    }

    pub fn page<'a>(&'a self, form: &'a Fields) -> QuestionPage<'a> {
        QuestionPage { question: self, form }
    }
}
