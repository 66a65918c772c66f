//! Reads the findings of a scanner's report in SARIF 2.1.0.
//!
//! Scanners put a vulnerability's CVE ID in different places: Trivy and Docker Scout use it as the rule's ID, Grype
//! appends the package to it, OSV-Scanner lists it among an advisory's aliases, and Snyk begins the rule's description
//! with it. A rule's `help` is never read, because it often mentions other vulnerabilities.

use std::collections::HashMap;

use roadstead_proto::records::checks::{FINDING_MAX, Finding, Severity};
use roadstead_proto::text_file;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, thiserror::Error)]
pub(super) enum SarifError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Text(#[from] std::io::Error),
    #[error("a result has no rule ID")]
    UnnamedResult,
    #[error("the report says that the scan failed")]
    FailedScan,
}

#[derive(Deserialize)]
struct Log {
    runs: Vec<Run>,
}

#[derive(Deserialize)]
struct Run {
    #[serde(default)]
    tool: Tool,
    results: Option<Vec<RunResult>>,
    invocations: Option<Vec<Invocation>>,
}

#[derive(Default, Deserialize)]
struct Tool {
    #[serde(default)]
    driver: Driver,
}

#[derive(Default, Deserialize)]
struct Driver {
    rules: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Invocation {
    execution_successful: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    id: String,
    deprecated_ids: Option<Vec<String>>,
    short_description: Option<Message>,
    full_description: Option<Message>,
    #[serde(default)]
    properties: Value,
    #[serde(default)]
    default_configuration: Value,
}

#[derive(Deserialize)]
struct Message {
    #[serde(default)]
    text: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RunResult {
    rule_id: Option<String>,
    /// Negative if the result has no index.
    rule_index: Option<i64>,
    level: Option<String>,
}

/// Lists the findings of a report. A finding may occur more than once.
pub(super) fn findings(sarif: &[u8]) -> Result<Vec<Finding>, SarifError> {
    let mut findings = Vec::new();
    for run in serde_json::from_str::<Log>(&text_file::DOCUMENT.read(sarif)?)?.runs {
        if run.invocations.iter().flatten().any(|invocation| invocation.execution_successful == Some(false)) {
            return Err(SarifError::FailedScan);
        }

        let rules = run.tool.driver.rules.unwrap_or_default();
        let rules_by_id: HashMap<&str, &Rule> = rules.iter().map(|rule| (rule.id.as_str(), rule)).collect();
        for result in run.results.iter().flatten() {
            let undescribed;
            let rule = match &result.rule_id {
                Some(id) => {
                    undescribed = Rule { id: id.clone(), ..Rule::default() };
                    rules_by_id.get(id.as_str()).copied().unwrap_or(&undescribed)
                }
                None => {
                    let index = result.rule_index.and_then(|index| usize::try_from(index).ok());
                    index.and_then(|index| rules.get(index)).ok_or(SarifError::UnnamedResult)?
                }
            };

            let severity = rule.severity(result.level.as_deref());
            findings.extend(rule.finding_ids().into_iter().map(|id| Finding { id, severity }));
        }
    }
    Ok(findings)
}

impl Rule {
    /// The IDs under which people would search for this rule's findings.
    fn finding_ids(&self) -> Vec<String> {
        let names = || [&self.id].into_iter().chain(self.deprecated_ids.iter().flatten());
        let mut ids: Vec<String> = names().flat_map(|name| cve_ids(name)).collect();
        let has_cve = !ids.is_empty();
        ids.extend(ghsa_ids(&self.id));
        if has_cve {
            return ids;
        }

        let descriptions = [&self.short_description, &self.full_description];
        let mut texts = descriptions.into_iter().flatten().map(|message| message.text.as_str());
        let naming = texts.clone().find(|text| !cve_ids(text).is_empty());
        let naming = naming.or_else(|| texts.find(|text| ids.is_empty() && !ghsa_ids(text).is_empty()));

        // Prose may only refer to another vulnerability. The rule's own ID is then kept too, so that a new finding
        // cannot pass for a known one.
        let is_certain = naming.is_some_and(|text| text.trim_start_matches('(').starts_with("CVE-"));
        if ids.is_empty() && !is_certain {
            ids.push(self.id.chars().take(FINDING_MAX).collect());
        }

        let text = naming.unwrap_or_default();
        let cves = cve_ids(text);
        ids.extend(if cves.is_empty() { ghsa_ids(text) } else { cves });
        ids
    }

    /// Uses the CVSS score, which GitHub has made the convention, or else the level.
    fn severity(&self, level_of_result: Option<&str>) -> Severity {
        let score = &self.properties["security-severity"];
        match score.as_f64().or_else(|| score.as_str()?.parse().ok()).unwrap_or_default() {
            9.0.. => return Severity::Critical,
            7.0.. => return Severity::High,
            4.0.. => return Severity::Medium,
            0.1.. => return Severity::Low,
            _ => {}
        }

        match level_of_result.or(self.default_configuration["level"].as_str()) {
            Some("error") => Severity::High,
            Some("warning") => Severity::Medium,
            Some("note") => Severity::Low,
            _ => Severity::Unknown,
        }
    }
}

/// Finds IDs such as `CVE-2027-1234` in a text.
fn cve_ids(text: &str) -> Vec<String> {
    let parse = |rest: &str| {
        let (year, rest) = rest.split_once('-')?;
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let is_year = year.len() == 4 && year.bytes().all(|byte| byte.is_ascii_digit());
        (is_year && (4..20).contains(&digits)).then(|| format!("CVE-{year}-{}", &rest[..digits]))
    };
    text.split("CVE-").skip(1).filter_map(parse).collect()
}

/// Finds IDs such as `GHSA-jfh8-c2jp-5v3q` in a text.
fn ghsa_ids(text: &str) -> Vec<String> {
    let parse = |rest: &str| {
        let id = rest.get(.."xxxx-xxxx-xxxx".len())?;
        let is_part = |part: &str| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        id.split('-').all(is_part).then(|| format!("GHSA-{id}"))
    };
    text.split("GHSA-").skip(1).filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use roadstead_proto::records::checks::Findings;
    use serde_json::json;

    use super::*;

    fn ids_of(rule: &Value) -> Vec<String> {
        let log = json!({ "runs": [{ "tool": { "driver": { "rules": [rule] } }, "results": [{ "ruleIndex": 0 }] }] });
        findings(log.to_string().as_bytes()).unwrap().into_iter().map(|finding| finding.id).collect()
    }

    #[test]
    fn the_reports_of_five_scanners_name_the_same_vulnerability() {
        for (scanner, sarif) in [
            ("Trivy", include_str!("samples/trivy.sarif")),
            ("Grype", include_str!("samples/grype.sarif")),
            ("OSV-Scanner", include_str!("samples/osv-scanner.sarif")),
            ("Docker Scout", include_str!("samples/docker-scout.sarif")),
            ("Snyk", include_str!("samples/snyk.sarif")),
        ] {
            let list = Findings::new(findings(sarif.as_bytes()).unwrap());
            assert_eq!(list.findings[0].to_string(), "CVE-2027-1234 (critical)", "{scanner}");
            let has_mentioned = list.findings.iter().any(|finding| finding.id.starts_with("CVE-2020-9999"));
            assert!(!has_mentioned, "{scanner} mentions it only in its help");
        }
    }

    #[test]
    fn a_vulnerability_that_is_only_mentioned_does_not_replace_the_rule_id() {
        let prose = json!({ "text": "An incomplete fix for CVE-2021-44228." });
        assert_eq!(ids_of(&json!({ "id": "CVE-2021-45046", "fullDescription": prose })), ["CVE-2021-45046"]);
        assert_eq!(ids_of(&json!({ "id": "GO-2027-1", "fullDescription": prose })), ["GO-2027-1", "CVE-2021-44228"]);
        assert_eq!(
            ids_of(&json!({ "id": "GHSA-jfh8-c2jp-5v3q-log4j", "fullDescription": prose })),
            ["GHSA-jfh8-c2jp-5v3q", "CVE-2021-44228"]
        );
        assert_eq!(ids_of(&json!({ "id": "private-key" })), ["private-key"]);
    }

    #[test]
    fn a_report_that_may_hide_findings_is_an_error() {
        for run in
            [json!({ "results": [{ "ruleIndex": -1 }] }), json!({ "invocations": [{ "executionSuccessful": false }] })]
        {
            assert!(findings(json!({ "runs": [run] }).to_string().as_bytes()).is_err(), "{run}");
        }
    }
}
