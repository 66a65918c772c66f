//! Parts that several pages have. Each is a template whose output is safe to embed: `{{ Sign::Bad }}`.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `sign` | the marks for well, warning and failure; a section that could not be read |
//! | `names` | names of images, commands to copy, and sentences of the API |
//! | `bar` | bars of shares, and the strip of 24 hours |
//! | `chart` | values over time, as SVG |
//! | `excerpt` | the part of a long list that a page shows, and the links to the other parts |
//! | `form` | fields with their values and errors |
//! | `question` | the confirmation before something is lost |

/// Marks templates, which escape their own values, as HTML.
macro_rules! html_safe {
    ($($component:ty),+) => {
        $(impl askama::filters::HtmlSafe for $component {})+
    };
}

mod bar;
mod chart;
mod excerpt;
mod form;
mod names;
mod question;
mod sign;

pub use bar::{Bar, Strip};
pub use chart::{Chart, Series};
pub use excerpt::Excerpt;
pub use form::Form;
pub use names::{Command, ImageName, Prose};
pub use question::Question;
pub use sign::{Sign, State, Unavailable};
