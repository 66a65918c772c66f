//! HTML components that several pages share. Each is a template that escapes its own values, so a page can embed it
//! directly: `{{ Sign::Bad }}`.

/// Marks component templates as safe HTML, so that askama does not escape their output a second time.
macro_rules! html_safe {
    ($($component:ty),+) => {
        $(impl askama::filters::HtmlSafe for $component {})+
    };
}

mod bar;
mod chart;
mod confirmation;
mod form;
mod names;
mod pagination;
mod picker;
mod status_mark;

pub use bar::{Bar, FailureTimeline};
pub use chart::{Chart, Series};
pub use confirmation::{HazardPage, Question, accepted_hazards};
pub use form::Form;
pub use names::{Command, ImageName, Prose};
pub use pagination::Pager;
pub use picker::{Picker, picked_values};
pub use status_mark::{Badge, Sign, State, Unavailable};
