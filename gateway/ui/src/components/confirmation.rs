//! The page that asks for confirmation before a destructive action.

use askama::Template;

use crate::fields::Fields;

const ANSWER: &str = "confirmed";

pub struct Question {
    /// The question, such as "Purge 2 images?". Without the question mark, it is also the label of the confirm button.
    pub title: String,
    /// Explains what is deleted, what is kept, and how to get the deleted things back.
    pub consequence: String,
    /// The label of the cancel button, such as "Keep them".
    pub keep: &'static str,
    /// The URL that the cancel button leads to.
    pub back: String,
    /// A name that the visitor must type to confirm. It is set for actions after which pulls would fail.
    pub typed: Option<String>,
}

#[derive(Template)]
#[template(path = "components/question.html")]
pub struct QuestionPage<'a> {
    question: &'a Question,
    form: &'a Fields,
}

impl Question {
    /// Creates a confirmation question that needs only a click, and no typed name. Its cancel button says "Keep it".
    pub fn new(title: impl ToString, consequence: impl ToString, back: impl ToString) -> Self {
        let (title, consequence, back) = (title.to_string(), consequence.to_string(), back.to_string());
        Self { title, consequence, keep: "Keep it", back, typed: None }
    }

    #[must_use]
    pub fn cancel_label(self, keep: &'static str) -> Self {
        Self { keep, ..self }
    }

    #[must_use]
    pub fn must_type(self, name: &str) -> Self {
        Self { typed: Some(name.to_owned()), ..self }
    }

    pub fn is_answered(&self, form: &Fields) -> bool {
        form.text(ANSWER) == self.typed.as_deref().map_or("yes", str::trim)
    }

    pub fn page<'a>(&'a self, form: &'a Fields) -> QuestionPage<'a> {
        QuestionPage { question: self, form }
    }
}
