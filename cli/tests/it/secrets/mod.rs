//! Secrets work and do not leak.

mod api_session;
mod at_rest;
mod config_file;
mod lost_key;
mod search;

use roadstead_synthetic::registry::{Auth, Config, Credentials, TokenAuth};

use crate::test_env::TestEnv;

const USER: &str = "somebody";
/// JSON, URLs and forms each encode this password differently.
const PASSWORD: &str = r#"correct "horse"/battery+staple=%"#;

/// An upstream that requires this password.
async fn guarded() -> TestEnv {
    let credentials = Credentials::new(USER, PASSWORD);
    let auth = TokenAuth { credentials: Some(credentials), anonymous: false, ..TokenAuth::default() };
    TestEnv::with(Config { auth: Auth::Token(auth), ..Config::default() }).await
}
