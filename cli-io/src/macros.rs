//! The printing macros of all crates of the command.

/// Shadows the standard macro, which panics on a write error. A full log disk must not end a
/// backup.
#[macro_export]
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($arg:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), "{}", $crate::output::terminal::sanitize_for_stderr(format_args!($($arg)*)));
    }};
}

/// Shadows the standard macro, which panics on a full disk and passes control characters to a
/// terminal.
#[macro_export]
macro_rules! println {
    () => { println!("") };
    ($($arg:tt)*) => { $crate::output::stdout::write_or_exit(format_args!("{}\n", format_args!($($arg)*))) };
}

/// Like `println!`, without the newline.
#[macro_export]
macro_rules! print {
    ($($arg:tt)*) => { $crate::output::stdout::write_or_exit(format_args!($($arg)*)) };
}
