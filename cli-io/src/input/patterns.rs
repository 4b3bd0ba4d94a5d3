//! Parses include and exclude patterns from flags and pattern files.

use crate::args::{Excludes, Global, PathSelection};
use crate::exit::Exit;
use crate::input::paths::{entries, list_text};
use crate::output::terminal::{display_path, warn};
use farshore_client::bucket::ObjectUrl;
use farshore_client::files::real_target::XattrFilter;
use farshore_client::pattern::LOCAL_CASE;
use farshore_client::pattern::{BadPattern, Case, Pattern, PatternList};
use farshore_core::os;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

/// Parses the patterns of the exclude flags. They start at `root` in the snapshot.
pub fn excludes<T>(
    args: &Excludes,
    root: &[u8],
    global: &Global,
    mut parse: impl FnMut(&[u8], Case) -> Result<T, BadPattern>,
) -> Result<Vec<T>, Exit> {
    let mut all = Vec::new();
    for (flags, files, case) in [
        (&args.exclude, &args.exclude_file, LOCAL_CASE),
        (&args.iexclude, &args.iexclude_file, Case::Ignored),
    ] {
        for line in lines(flags, files, root, global)? {
            all.push(parse(&line, case).map_err(Exit::failure)?);
        }
    }
    Ok(all)
}

/// Parses the patterns of the include flags. An empty list would select every path, so flags that
/// yield no pattern are an error.
pub fn includes(args: &PathSelection, root: &[u8], global: &Global) -> Result<Vec<Pattern>, Exit> {
    let mut all = parse_includes(&lines(&args.include, &args.include_file, root, global)?, LOCAL_CASE)?;
    all.extend(parse_includes(&lines(&args.iinclude, &args.iinclude_file, root, global)?, Case::Ignored)?);
    let flags = args.include.len() + args.iinclude.len() + args.include_file.len() + args.iinclude_file.len();
    if all.is_empty() && flags > 0 {
        Err(Exit::failure("the include list has no pattern; omit the flag to restore everything"))
    } else {
        Ok(all)
    }
}

/// Parses the patterns of `--accept`.
pub fn accepted(flags: &[OsString], global: &Global) -> Result<Vec<Pattern>, Exit> {
    parse_includes(&lines(flags, &[], b"", global)?, LOCAL_CASE)
}

/// The filter of `--include-xattr` or `--exclude-xattr`.
pub fn xattr_filter(args: &PathSelection) -> Result<Option<XattrFilter>, Exit> {
    let includes = !args.include_xattr.is_empty();
    let texts = if includes { &args.include_xattr } else { &args.exclude_xattr };
    let parsed = texts.iter().map(|text| Pattern::parse_negatable(text.as_encoded_bytes(), Case::Kept));
    let list = PatternList::new(&parsed.collect::<Result<Vec<_>, _>>().map_err(Exit::failure)?);
    Ok((!list.is_empty())
        .then(|| Arc::new(move |name: &[u8]| list.matches(&[name]) == includes) as XattrFilter))
}

/// Parses include patterns. Before the first plain pattern there is nothing to negate, so a leading
/// `!` is part of the name.
pub fn parse_includes(lines: &[impl AsRef<[u8]>], case: Case) -> Result<Vec<Pattern>, Exit> {
    let literal = lines.iter().take_while(|line| line.as_ref().starts_with(b"!")).count();
    let parse = |(at, line): (usize, &[u8])| {
        if at < literal { Pattern::parse(line, case) } else { Pattern::parse_negatable(line, case) }
    };
    lines.iter().map(AsRef::as_ref).enumerate().map(parse).collect::<Result<_, _>>().map_err(Exit::failure)
}

/// The flags' patterns, then the files'. A line with a variable that is not set is skipped with a
/// warning: without it, `$DIR/**` would match everything.
fn lines(flags: &[OsString], files: &[PathBuf], root: &[u8], global: &Global) -> Result<Vec<Vec<u8>>, Exit> {
    let mut lines: Vec<Vec<u8>> = flags.iter().map(|flag| flag.as_encoded_bytes().to_vec()).collect();
    for file in files {
        for line in entries(&list_text(file)?) {
            match expand_variables(line) {
                Ok(line) => lines.push(os::expand_line(&line).into()),
                Err(_) if !os::HAS_DOLLAR_VARIABLES => lines.push(os::expand_line(line).into()),
                Err(name) => {
                    let file = file.display();
                    let line = display_path(line);
                    let advice = "write $$ for a dollar sign";
                    warn(
                        global,
                        &format!("{file}: ${name} is not set, so the pattern {line:?} is ignored; {advice}"),
                    );
                }
            }
        }
    }
    lines.retain(|line| !line.is_empty());
    for line in &mut lines {
        *line = ObjectUrl::stored_pattern(line, root)?;
        if line.windows(3).any(|part| part == b"://") {
            warn(
                global,
                &format!("the pattern {} is no bucket's URL, and is matched as a path", display_path(line)),
            );
        }
    }
    Ok(lines)
}

/// Expands `$NAME` and `${NAME}` from the environment, and `$$` to `$`. The error is the name of an
/// unset variable.
fn expand_variables(text: &[u8]) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.iter().position(|b| *b == b'$') {
        out.extend_from_slice(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix(b"$") {
            out.push(b'$');
            rest = after;
            continue;
        }
        let braced = rest.strip_prefix(b"{").and_then(|inner| {
            let end = inner.iter().position(|b| *b == b'}')?;
            Some((&inner[..end], &inner[end + 1..]))
        });
        let bare = || {
            let end =
                rest.iter().position(|b| !b.is_ascii_alphanumeric() && *b != b'_').unwrap_or(rest.len());
            rest.split_at(end)
        };
        let (name, after) = braced.unwrap_or_else(bare);
        match name {
            b"" => out.push(b'$'),
            name => out.extend(
                std::env::var_os(&*os::from_bytes(name))
                    .ok_or_else(|| display_path(name))?
                    .into_encoded_bytes(),
            ),
        }
        rest = after;
    }
    out.extend_from_slice(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_replaced() {
        let path = std::env::var("PATH").unwrap();
        let text = expand_variables(b"$PATH/x ${PATH}y $$PATH $ no$").unwrap();
        assert_eq!(String::from_utf8(text).unwrap(), format!("{path}/x {path}y $PATH $ no$"));
        assert_eq!(expand_variables(b"$NO_SUCH_DIR/**"), Err("NO_SUCH_DIR".into()));
    }
}
