//! A `let` does not pair a tuple of names with a tuple of values.

use super::tidy::{all_rust, report};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

fn is_tuple(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis)
}

fn is_punct(token: &TokenTree, mark: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == mark)
}

/// Finds the patterns of such statements, also inside macros. One with an `else` is a match, and may stay.
fn paired_lets(tokens: TokenStream, found: &mut Vec<String>) {
    let tokens = Vec::from_iter(tokens);
    for (at, token) in tokens.iter().enumerate() {
        match (token, &tokens[at + 1..]) {
            (TokenTree::Group(group), _) => paired_lets(group.stream(), found),
            (TokenTree::Ident(word), [pattern, rest @ ..]) if word == "let" && is_tuple(pattern) => {
                let mut value = rest.iter().skip_while(|token| !is_punct(token, '=')).skip(1);
                if value.next().is_some_and(is_tuple) && value.next().is_some_and(|end| is_punct(end, ';')) {
                    found.push(pattern.to_string());
                }
            }
            _ => {}
        }
    }
}

fn faults_in(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    paired_lets(text.parse().unwrap(), &mut found);
    found
}

#[test]
fn each_binding_has_its_own_let() {
    let mut faults = Vec::new();
    for (name, text) in all_rust() {
        faults.extend(faults_in(&text).iter().map(|pattern| format!("{name}: split `let {pattern}`")));
    }
    report(faults);
    let refused = "let (a, b) = (1, \")\"); m! { let (c, d): (u8, u8) =\n(1, 2); }";
    let allowed = "let (a, b) = f(1, 2); let (Some(a), 1) = (x, y) else { return }; let (a, b) = (x, y).f();";
    assert_eq!((faults_in(refused).len(), faults_in(allowed).len()), (2, 0));
}
