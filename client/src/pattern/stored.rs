//! Patterns in a snapshot's scope: each is its text, whether it ignores case, and whether it is negated.

use super::glob::Glob;
use super::{Case, Pattern, names};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(patterns: &[Pattern], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(patterns.iter().map(|one| (&one.text, one.case == Case::Ignored, one.negated)))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Pattern>, D::Error> {
    let check = |(text, ignores_case, negated): (Box<[u8]>, bool, bool)| {
        names(&text).try_for_each(|name| Glob::parse(name).map(drop)).map_err(D::Error::custom)?;
        Ok(Pattern { text, case: if ignores_case { Case::Ignored } else { Case::Kept }, negated })
    };
    Vec::deserialize(from)?.into_iter().map(check).collect()
}
