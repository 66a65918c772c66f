use super::*;

/// Environment variables and an optional data directory.
struct Machine {
    directory: tempfile::TempDir,
    /// Held while the server runs.
    lock: Option<std::fs::File>,
    variables: Vec<(&'static str, &'static str)>,
}

impl Machine {
    fn new(variables: &[(&'static str, &'static str)]) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), lock: None, variables: variables.to_vec() }
    }

    /// With the data directory of a running server.
    fn with_data(mut self, token: &str) -> Self {
        std::fs::write(self.directory.path().join("admin-token"), token).unwrap();
        let lock = std::fs::File::create(self.directory.path().join("lock")).unwrap();
        lock.lock().unwrap();
        self.lock = Some(lock);
        self
    }

    fn find(&self, url: Option<&str>, token_file: Option<&str>) -> Result<Connection, ServerAccessError> {
        let access = ServerAccess {
            url: url.map(str::to_owned),
            token_file: token_file.map(|name| self.directory.path().join(name)),
            ..ServerAccess::default()
        };
        let variable = |name: &str| {
            self.variables.iter().find(|(other, _)| *other == name).map(|(_, value)| OsString::from(value))
        };
        Connection::find_with(access, variable, &self.directory.path().join("admin-token"))
    }
}

fn token(connection: &Connection) -> Option<&str> {
    connection.token.as_ref().map(Secret::expose)
}

#[test]
fn a_server_of_this_machine_needs_no_word() {
    let machine = Machine::new(&[]).with_data("rst_that_is_in_the_file\n");
    let found = machine.find(None, None).unwrap();
    assert_eq!((found.url.as_str(), token(&found)), ("http://127.0.0.1:8080/", Some("rst_that_is_in_the_file")));
    assert_eq!(token(&Machine::new(&[]).find(None, None).unwrap()), None);
}

#[test]
fn the_admin_token_is_not_sent_while_the_server_is_down() {
    let mut machine = Machine::new(&[]).with_data("rst_that_is_in_the_file");
    machine.lock = None;
    assert_eq!(token(&machine.find(None, None).unwrap()), None);
}

#[test]
fn the_admin_token_of_this_machine_goes_to_no_other() {
    let machine = Machine::new(&[]).with_data("rst_that_is_in_the_file");
    for url in
        ["http://roadstead.example:8080", "https://10.0.0.1", "http://127.0.0.1.example", "http://[fd00::1]:8080"]
    {
        assert_eq!(token(&machine.find(Some(url), None).unwrap()), None, "{url}");
    }
    for url in ["http://localhost:9000", "http://127.0.0.2", "http://[::1]:8080"] {
        assert_eq!(token(&machine.find(Some(url), None).unwrap()), Some("rst_that_is_in_the_file"), "{url}");
    }
}

#[test]
fn flags_come_before_variables_and_those_before_what_is_found() {
    let variables = [("ROADSTEAD_URL", "http://localhost:9000"), ("ROADSTEAD_TOKEN", "rst_that_is_in_the_variable")];
    let machine = Machine::new(&variables).with_data("rst_that_is_in_the_file");
    let found = machine.find(None, None).unwrap();
    assert_eq!((found.url.as_str(), token(&found)), ("http://localhost:9000/", Some("rst_that_is_in_the_variable")));
    let found = machine.find(Some("https://a.example"), Some("admin-token")).unwrap();
    assert_eq!((found.url.as_str(), token(&found)), ("https://a.example/", Some("rst_that_is_in_the_file")));
    let empty = Machine::new(&[("ROADSTEAD_URL", ""), ("ROADSTEAD_TOKEN", "")]).with_data("rst_that_is_in_the_file");
    assert_eq!(empty.find(None, None).unwrap().origin, TokenSource::File(empty.directory.path().join("admin-token")));
}

#[test]
fn the_address_of_the_api_is_that_of_its_server() {
    for (text, url) in [
        ("https://a.example/api/v4/", "https://a.example/"),
        ("https://a.example/api/v1", "https://a.example/"),
        (" https://a.example/below/ ", "https://a.example/below"),
    ] {
        assert_eq!(parse_server_url(text).unwrap().as_str(), url, "{text}");
    }
}

#[test]
fn what_cannot_be_used_is_refused_without_its_secrets() {
    for text in
        ["roadstead", "ftp://a.example", "https://me:hunter2@a.example", "https://a.example/?t=hunter2", "http://"]
    {
        let refused = Machine::new(&[]).find(Some(text), None).unwrap_err().to_string();
        assert!(refused.starts_with("--url is not a valid server URL") && !refused.contains("hunter2"), "{refused}");
    }
    let refused = Machine::new(&[("ROADSTEAD_TOKEN", "hunter2 hunter2")]).find(None, None).unwrap_err().to_string();
    assert!(
        refused.starts_with("ROADSTEAD_TOKEN does not contain a valid token") && !refused.contains("hunter2"),
        "{refused}"
    );
    let refused = Machine::new(&[]).find(None, Some("absent")).unwrap_err().to_string();
    assert!(refused.contains("cannot read the token from"), "{refused}");
}
