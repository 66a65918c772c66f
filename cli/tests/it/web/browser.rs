//! A browser without JavaScript, which signs in, opens pages and submits forms.

use std::collections::HashSet;

use reqwest::header::{COOKIE, LOCATION, ORIGIN, SET_COOKIE};
use reqwest::{Client, Method, RequestBuilder};

use crate::test_env::TestEnv;
use roadstead_testkit::Roadstead;

/// A browser with a session.
pub(crate) struct Browser {
    pub(super) client: Client,
    pub(super) url: String,
    pub(super) cookie: String,
}

/// The answer to a request of a browser.
pub(crate) struct Page {
    pub(crate) status: u16,
    /// Where a redirect leads; otherwise empty.
    pub(super) location: String,
    pub(crate) html: String,
}

impl Browser {
    pub(super) async fn sign_in(env: &TestEnv, roadstead: &Roadstead, token: &str) -> Self {
        let browser = Self { client: env.client.clone(), url: roadstead.url.clone(), cookie: String::new() };
        let response = browser.form("/ui/sign-in", &[("token", token)]).send().await.unwrap();
        assert_eq!(response.status(), 303);
        let cookie = response.headers()[SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_owned();
        Self { cookie, ..browser }
    }

    pub(crate) async fn admin(env: &TestEnv, roadstead: &Roadstead) -> Self {
        Self::sign_in(env, roadstead, &env.admin_token()).await
    }

    /// Signs in with a new token of the first group, which is named like its role.
    pub(super) async fn with_role(env: &TestEnv, roadstead: &Roadstead, role: &str) -> Self {
        Self::named(env, roadstead, role, role).await
    }

    pub(super) async fn named(env: &TestEnv, roadstead: &Roadstead, name: &str, role: &str) -> Self {
        let request = env.client.post(format!("{}/api/v1/tokens?name={name}&role={role}&group_id=1", roadstead.url));
        let answer = request.bearer_auth(env.admin_token()).send().await.unwrap().text().await.unwrap();
        let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
        Self::sign_in(env, roadstead, answer["token"].as_str().unwrap()).await
    }

    pub(super) fn request(&self, method: Method, target: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{target}", self.url)).header(COOKIE, &self.cookie)
    }

    pub(super) fn form(&self, target: &str, fields: &[(&str, &str)]) -> RequestBuilder {
        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.request(Method::POST, target).header(ORIGIN, &self.url).body(body)
    }

    pub(crate) async fn open(&self, target: &str) -> Page {
        Page::of(self.request(Method::GET, target)).await
    }

    pub(crate) async fn send(&self, target: &str, fields: &[(&str, &str)]) -> Page {
        Page::of(self.form(target, fields)).await
    }
}

impl Page {
    pub(super) async fn of(request: RequestBuilder) -> Self {
        let response = request.send().await.unwrap();
        let location = response.headers().get(LOCATION).map(|value| value.to_str().unwrap().to_owned());
        let status = response.status().as_u16();
        Self { status, location: location.unwrap_or_default(), html: response.text().await.unwrap() }
    }

    /// The hidden fields of the form that contains this text.
    pub(super) fn hidden_fields(&self, text: &str) -> Vec<(&str, &str)> {
        let mut forms = self.html.split("<form").skip(1).filter_map(|rest| rest.split("</form>").next());
        let form = forms.find(|form| form.contains(text)).unwrap_or_else(|| panic!("{text}: {}", self.html));
        let inputs = form.split(r#"<input type="hidden" name=""#).skip(1);
        inputs.filter_map(|rest| rest.split("\">").next()?.split_once(r#"" value=""#)).collect()
    }

    /// The text of the `<h1>`, without elements in it and with plain spaces.
    pub(super) fn headline(&self) -> String {
        let (_, rest) =
            self.html.split_once("<h1").unwrap_or_else(|| panic!("no headline: {} {}", self.status, self.html));
        let (inner, _) = rest.split_once("</h1>").unwrap();
        let texts = inner.split('<').filter_map(|part| part.split_once('>')).map(|(_, text)| text);
        texts.collect::<String>().replace('\u{a0}', " ").trim().to_owned()
    }
}

/// Every page that links lead to from the overview, with its address. Of the addresses with one path, only the first is opened.
pub(super) async fn linked_pages(browser: &Browser) -> Vec<(String, Page)> {
    let mut targets = vec!["/ui/".to_owned()];
    let mut paths = HashSet::new();
    let mut pages = Vec::new();
    while let Some(target) = targets.pop() {
        let path = target.split(['?', '#']).next().unwrap();
        if path.starts_with("/ui/") && paths.insert(path.to_owned()) {
            let page = browser.open(&target).await;
            let links = page.html.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next());
            // The manual also links to the pages of the demo.
            let links = links.filter(|_| !target.starts_with("/ui/docs/"));
            targets.extend(links.map(|link| link.replace("&#38;", "&")).chain([page.location.clone()]));
            pages.push((target, page));
        }
    }
    pages
}
