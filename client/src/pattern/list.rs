//! The matcher of every command that filters: a list of patterns, compiled into a trie of names.
//!
//! As in restic, the last pattern that matches a path or one of its ancestors decides, and
//! case-insensitive patterns form a separate list. The cost of a match depends on the path's depth
//! and the wildcards along it, not on the length of the list.

use super::glob::{self, Glob};
use super::{Case, Pattern, names};
use std::collections::BTreeMap;

/// A compiled list of patterns.
#[derive(Clone, Debug, Default)]
pub struct PatternList {
    /// One for each case mode that the list uses.
    tries: Vec<Trie>,
    has_negation: bool,
}

impl PatternList {
    /// Compiles patterns, in their order.
    pub fn new<'a>(patterns: impl IntoIterator<Item = &'a Pattern>) -> Self {
        let mut tries = [Case::Kept, Case::Ignored].map(|case| Trie { case, nodes: vec![Node::default()] });
        let mut used = [false; 2];
        let mut has_negation = false;
        for (pattern, position) in patterns.into_iter().zip(1..) {
            let which = usize::from(pattern.case == Case::Ignored);
            tries[which].insert(pattern, position);
            used[which] = true;
            has_negation |= pattern.negated;
        }
        let tries = tries.into_iter().zip(used).filter_map(|(trie, used)| used.then_some(trie)).collect();
        PatternList { tries, has_negation }
    }

    /// Whether any of its patterns is negated.
    pub(crate) fn has_negation(&self) -> bool {
        self.has_negation
    }

    /// Whether it has no pattern.
    pub fn is_empty(&self) -> bool {
        self.tries.is_empty()
    }

    /// Whether the list matches a path, given by its names from the root.
    pub fn matches(&self, path: &[&[u8]]) -> bool {
        self.matches_below(path, 0)
    }

    /// Like [`Self::matches`], but a pattern that is not negated must match at least `depth` names.
    pub(crate) fn matches_below(&self, path: &[&[u8]], depth: usize) -> bool {
        self.tries.iter().any(|trie| trie.walk(path, depth).is_match())
    }

    /// The indexes of the patterns that are not negated. Of equal ones, only the last counts.
    pub(crate) fn plain(&self) -> impl Iterator<Item = usize> {
        self.tries.iter().flat_map(|trie| &trie.nodes).filter_map(Node::plain_index)
    }

    /// Calls `each` with those of them that match a path or a directory above it.
    pub(crate) fn for_each_match(&self, path: &[&[u8]], mut each: impl FnMut(usize)) {
        for trie in &self.tries {
            trie.walk_with(path, 0, |walk| {
                walk.active.iter().filter_map(|node| trie.nodes[*node].plain_index()).for_each(&mut each)
            });
        }
    }

    /// Whether the list matches a directory or may match something below it.
    pub(crate) fn may_match_within(&self, dir: &[&[u8]]) -> bool {
        self.tries.iter().any(|trie| {
            let walk = trie.walk(dir, 0);
            walk.is_match() || walk.active.iter().any(|node| trie.nodes[*node].last_below > walk.last_negated)
        })
    }
}

#[derive(Clone, Debug)]
struct Trie {
    case: Case,
    /// The root comes first.
    nodes: Vec<Node>,
}

/// The patterns that share a prefix. Positions count from 1; 0 means that there is none.
#[derive(Clone, Debug, Default)]
struct Node {
    literals: BTreeMap<Vec<u8>, usize>,
    globs: BTreeMap<Glob, usize>,
    /// The child for `**`.
    any_names: Option<usize>,
    /// This node is a `**` and consumes any name.
    repeats: bool,
    /// Position of the last plain pattern that ends here.
    last_plain: u32,
    /// Position of the last negated pattern that ends here.
    last_negated: u32,
    /// Position of the last plain pattern that ends here or below.
    last_below: u32,
}

impl Node {
    fn plain_index(&self) -> Option<usize> {
        (self.last_plain as usize).checked_sub(1)
    }
}

/// The state after some names of a path.
#[derive(Default)]
struct Walk {
    active: Vec<usize>,
    last_plain: u32,
    last_negated: u32,
}

impl Walk {
    fn is_match(&self) -> bool {
        self.last_plain > self.last_negated
    }
}

impl Trie {
    fn insert(&mut self, pattern: &Pattern, position: u32) {
        let mut trail = vec![0];
        for name in names(&pattern.text) {
            trail.push(self.child(trail[trail.len() - 1], name));
        }
        let end = trail[trail.len() - 1];
        if pattern.negated {
            self.nodes[end].last_negated = position;
        } else {
            self.nodes[end].last_plain = position;
            trail.into_iter().for_each(|node| self.nodes[node].last_below = position);
        }
    }

    /// Finds or adds the child of a node.
    fn child(&mut self, parent: usize, name: &[u8]) -> usize {
        let new = self.nodes.len();
        let repeats = name == b"**";
        let glob = Glob::parse(name).expect("a pattern's names were validated when it was parsed");
        let parent = &mut self.nodes[parent];
        let child = *match glob.literal() {
            _ if repeats => parent.any_names.get_or_insert(new),
            Some(name) => parent.literals.entry(name).or_insert(new),
            None => parent.globs.entry(glob).or_insert(new),
        };
        if child == new {
            self.nodes.push(Node { repeats, ..Node::default() });
        }
        child
    }

    /// Follows a path. Plain patterns that match fewer than `depth` names are ignored.
    fn walk(&self, path: &[&[u8]], depth: usize) -> Walk {
        self.walk_with(path, depth, |_| {})
    }

    /// Also shows `observe` the state at the root and after each name, until no pattern can match.
    fn walk_with(&self, path: &[&[u8]], depth: usize, mut observe: impl FnMut(&Walk)) -> Walk {
        let mut walk = Walk::default();
        self.arrive(&mut walk, vec![0], depth == 0);
        observe(&walk);
        for (name, taken) in path.iter().zip(1..) {
            if walk.active.is_empty() {
                break;
            }
            let name = glob::fold(name, self.case);
            let next = walk.active.iter().flat_map(|node| self.successors(*node, &name)).collect();
            self.arrive(&mut walk, next, taken >= depth);
            observe(&walk);
        }
        walk
    }

    fn successors(&self, at: usize, name: &[u8]) -> impl Iterator<Item = usize> {
        let node = &self.nodes[at];
        let globs = node.globs.iter().filter(|(glob, _)| glob.matches(name)).map(|(_, child)| *child);
        globs.chain(node.literals.get(name).copied()).chain(node.repeats.then_some(at))
    }

    /// Activates these nodes and each `**` after them, and notes the patterns that end there.
    fn arrive(&self, walk: &mut Walk, nodes: Vec<usize>, plain_counts: bool) {
        let with_empty_match =
            |node| std::iter::successors(Some(node), |node: &usize| self.nodes[*node].any_names);
        walk.active = nodes.into_iter().flat_map(with_empty_match).collect();
        walk.active.sort_unstable();
        walk.active.dedup();
        for node in walk.active.iter().map(|node| &self.nodes[*node]) {
            walk.last_negated = walk.last_negated.max(node.last_negated);
            if plain_counts {
                walk.last_plain = walk.last_plain.max(node.last_plain);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Patterns that begin with `i:` ignore case.
    fn list(lines: &[&str]) -> PatternList {
        let parse = |line: &&str| match line.strip_prefix("i:") {
            Some(line) => Pattern::parse_negatable(line.as_bytes(), Case::Ignored).unwrap(),
            None => Pattern::parse_negatable(line.as_bytes(), Case::Kept).unwrap(),
        };
        PatternList::new(&lines.iter().map(parse).collect::<Vec<_>>())
    }

    fn path(text: &str) -> Vec<&[u8]> {
        names(text.as_bytes()).collect()
    }

    #[test]
    fn a_negated_directory_takes_back_what_is_in_it() {
        for first in ["*.txt", "/home/**/*"] {
            let list = list(&[first, "!/home/papers"]);
            assert!(list.matches(&path("/home/junk/c.txt")));
            assert!(!list.matches(&path("/home/papers/2026/b.txt")));
        }
        assert!(list(&["*.txt", "!papers", "draft*"]).matches(&path("/papers/draft.txt")));
        assert!(list(&["*.txt", "i:!A.txt"]).matches(&path("/a.txt")), "the two lists are independent");
    }

    #[test]
    fn a_directory_is_entered_only_for_patterns_that_can_still_decide() {
        assert!(list(&["/a/b/c"]).may_match_within(&path("/a")));
        assert!(!list(&["/a/b/c", "!/a"]).may_match_within(&path("/a")));
        assert!(list(&["/a", "!/a/b", "/a/b/c"]).may_match_within(&path("/a/b")));
    }

    #[test]
    fn only_the_patterns_on_a_paths_way_are_tried() {
        let lines: Vec<String> = (0..5_000).map(|n| format!("/srv/d{}/f{n}", n % 50)).collect();
        let list = list(&lines.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(list.tries[0].walk(&path("/srv/d7"), 0).active.len(), 1);
        assert!(list.matches(&path("/srv/d7/f57")) && !list.matches(&path("/srv/d7/f58")));
    }
}
