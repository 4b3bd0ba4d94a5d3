//! Finds the terms that messages on one machine must not use.

/// The user of one machine reads none of these, nor their plurals.
const INTERNAL_TERMS: [&str; 8] = ["node", "pack", "shard", "stripe", "region", "quorum", "voter", "floor"];

/// The first internal term, or erasure code such as `4+2`. A path counts as one word.
pub fn find_internal_term(text: &str) -> Option<&str> {
    let is_count = |text: &str| !text.starts_with('0') && text.parse::<u8>().is_ok();
    let words = text.split(|c: char| !c.is_alphanumeric() && !"+/:".contains(c));
    words.map(|word| word.trim_end_matches(':')).find(|word| {
        INTERNAL_TERMS.contains(&word.to_lowercase().trim_end_matches('s'))
            || word.split_once('+').is_some_and(|(data, parity)| is_count(data) && is_count(parity))
    })
}

#[test]
fn internal_terms_are_found_only_as_words() {
    assert_eq!(find_internal_term("sent as 4+2."), Some("4+2"));
    assert_eq!(find_internal_term("Packs: 3"), Some("Packs"));
    assert_eq!(find_internal_term("packed an inode of /a/nodes/b at 10:15:30+10:00"), None);
}
