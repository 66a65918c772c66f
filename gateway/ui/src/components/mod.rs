//! Parts that several pages have. Each is a template whose output is safe to embed: `{{ Sign::Bad }}`.

/// Marks templates, which escape their own values, as HTML.
macro_rules! html_safe {
    ($($component:ty),+) => {
        $(impl askama::filters::HtmlSafe for $component {})+
    };
}

mod bar;
mod chart;
mod confirmation;
mod excerpt;
mod form;
mod names;
mod status_mark;

pub use bar::{Bar, Strip};
pub use chart::{Chart, Series};
pub use confirmation::Question;
pub use excerpt::Excerpt;
pub use form::Form;
pub use names::{Command, ImageName, Prose};
pub use status_mark::{Sign, State, Unavailable};
