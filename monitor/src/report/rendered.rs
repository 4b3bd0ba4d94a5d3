//! A report together with its renderings, for tests.

use super::text;
use farshore_client::api::{ClusterStatus, StatusDetails};
use farshore_sdk::health::report::{self, Report};

pub(crate) fn report(status: ClusterStatus) -> Rendered {
    Rendered(report::report(status))
}

pub(crate) fn detailed_report(detailed: (ClusterStatus, StatusDetails)) -> Rendered {
    Rendered(report::detailed_report(detailed))
}

/// A report, and its forms in the command's output.
pub(crate) struct Rendered(Report);

impl Rendered {
    pub(crate) fn text(&self) -> String {
        text::status(&self.0)
    }
    pub(crate) fn node_table(&self) -> String {
        text::node_table(&self.0)
    }
}

impl std::ops::Deref for Rendered {
    type Target = Report;
    fn deref(&self) -> &Report {
        &self.0
    }
}
