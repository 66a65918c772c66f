//! The web interface below `/ui`: HTML pages that the server renders.
//!
//! Pages are clients of the management API. They call it within the process, with the credentials of the session, so the API decides
//! what a visitor may read and change. The gateway does not depend on this crate.
//!
//! | module | what it decides or holds |
//! |---|---|
//! | `serve` | the steps of a request: origin check, session, page, security headers |
//! | `pages` | all pages, one file for each; their templates are in `templates/` |
//! | `sign_in` | the pages that begin and end a session |
//! | `sealed_cookie` | encrypted cookies. That of a session holds the visitor's token for the management API |
//! | `visit` | what a page gets: the caller, the query, the form; how it answers |
//! | `browser` | what a request says without a session: address, theme, time zone, cookies |
//! | `api` | calls to the management API |
//! | `error` | why a page cannot be shown, and what the visitor reads then |
//! | `fields` | the names and values of a query or a form |
//! | `layout` | the frame of every page: menu, search, footer |
//! | `progress` | a page that grows while long work runs |
//! | `components` | signs, names of images, commands, bars, charts, form fields, confirmations |
//! | `format` | numbers, sizes, durations and times as text |
//! | `assets` | the style sheet and the scripts, embedded in the binary |

mod api;
mod assets;
mod browser;
mod components;
mod error;
mod fields;
mod format;
mod layout;
mod pages;
mod progress;
mod sealed_cookie;
mod serve;
mod sign_in;
mod visit;

pub use serve::WebInterface;
pub use sign_in::SignInLink;
