//! The results of checks, each with the node that it is about.

use client::Roster;
use client::logic::answers::NodeSummary;
use node::checks;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::view::words::{Grade, Tier};

/// The results of all checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The worst state of all findings.
    pub state: Grade,
    /// One result for each check and node.
    pub findings: Vec<Finding>,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Finding {
    /// The node, unless the finding is about the whole cluster or this machine.
    pub node: Option<Uuid>,
    /// The name of that node.
    pub name: Option<String>,
    /// The tier of that node.
    pub tier: Option<Tier>,
    /// The check, such as `disk`.
    pub check: String,
    /// `warning`: work goes on, but something is limited or at risk.
    pub state: Grade,
    /// The facts.
    pub text: String,
    /// The remedy; empty if the check has passed.
    pub advice: String,
    /// The node in words, with its address.
    #[serde(skip)]
    pub subject: Option<String>,
}

impl FromIterator<Finding> for Diagnosis {
    fn from_iter<I: IntoIterator<Item = Finding>>(findings: I) -> Diagnosis {
        let findings = Vec::from_iter(findings);
        Diagnosis { state: findings.iter().map(|it| it.state).max().unwrap_or(Grade::Ok), findings }
    }
}

#[doc(hidden)]
impl From<checks::Finding> for Finding {
    fn from(checks::Finding { check, state, text, advice }: checks::Finding) -> Finding {
        let state = match state {
            checks::Grade::Ok => Grade::Ok,
            checks::Grade::Warning => Grade::Warning,
            checks::Grade::Fault => Grade::Fault,
        };
        Finding { node: None, name: None, tier: None, check, state, text, advice, subject: None }
    }
}

impl Finding {
    pub(super) fn about(roster: &Roster, node: &NodeSummary, finding: checks::Finding) -> Finding {
        Finding {
            node: Some(node.node.to_uuid()),
            name: Some(roster.name(node.node)),
            tier: Some(Tier::of(node.role)),
            subject: Some(format!("{} {}", node.role, roster.place(node))),
            ..finding.into()
        }
    }
}
