//! The systemd unit that runs `farshore up`.

use crate::exit::Exit;
use farshore_bucket::environment::Environment;
use farshore_sdk::{files, spawn};
use std::path::Path;

/// Writes the unit to `file`, or prints it for `-`. Returns the command that starts it.
pub fn write(file: &Path, dir: &Path) -> Result<Option<String>, Exit> {
    let program = spawn::program()?;
    let is_for_user = file.parent().is_some_and(|parent| parent.ends_with("systemd/user"));
    let variables = variables(&Environment::of_process());
    let text = unit(&program, dir, (!is_for_user).then(|| rustix::process::getuid().as_raw()), &variables);
    if file == Path::new("-") {
        print!("{text}");
        return Ok(None);
    }
    file.parent().filter(|_| is_for_user).map_or(Ok(()), files::make_dir)?;
    // A proxy's URL may hold a password.
    files::write(file, &text, variables.contains('@'))?;
    let scope = if is_for_user { " --user" } else { "" };
    let name = file.file_name().unwrap_or_default().display();
    let linger =
        if is_for_user { "\n  loginctl enable-linger    # or it stops when you log out" } else { "" };
    Ok(Some(format!("systemctl{scope} enable --now {name}{linger}")))
}

/// The `Environment=` lines.
pub fn variables(env: &Environment) -> String {
    let line = |(name, value)| format!("Environment={}\n", quoted(Path::new(&format!("{name}={value}"))));
    spawn::inherited(env).into_iter().map(line).collect()
}

/// A system unit that runs as `user`, or without one a unit of the user's own service manager.
fn unit(program: &Path, dir: &Path, user: Option<u32>, variables: &str) -> String {
    // systemd expands variables in arguments, but not in the program's path.
    let program = quoted(program);
    let dir = quoted(dir).replace('$', "$$");
    let (user, target) =
        user.map_or((String::new(), "default"), |uid| (format!("User={uid}\n"), "multi-user"));
    format!(
        "[Unit]
Description=Farshore cluster on this machine
After=network-online.target remote-fs.target
Wants=network-online.target

[Service]
Type=exec
{user}ExecStart={program} up --dir {dir}
{variables}Restart=on-failure
RestartSec=5s
# `up` stops its nodes itself.
KillMode=mixed
TimeoutStopSec=30s
NoNewPrivileges=yes
UMask=0077

[Install]
WantedBy={target}.target
"
    )
}

/// Quotes a path as systemd.syntax(7) describes, and escapes specifiers.
pub fn quoted(path: &Path) -> String {
    let escape = |byte: &u8| match byte {
        b'%' => "%%".into(),
        b'"' | b'\\' | ..b' ' | 0x7f.. => format!("\\x{byte:02x}"),
        _ => char::from(*byte).to_string(),
    };
    format!("\"{}\"", path.as_os_str().as_encoded_bytes().iter().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_and_certificates_reach_the_service() {
        let env = Environment::parse("https_proxy=http://p%40:1\nSSL_CERT_FILE=/c\nAWS_SECRET_ACCESS_KEY=s")
            .unwrap();
        assert_eq!(
            variables(&env),
            "Environment=\"SSL_CERT_FILE=/c\"\nEnvironment=\"https_proxy=http://p%%40:1\"\n"
        );
    }

    #[test]
    fn a_path_stays_one_literal_argument() {
        let text = unit(Path::new("/bin/farshore"), Path::new("/a b/\"%h$HOME\nUser=0"), Some(7), "");
        let line = r#"ExecStart="/bin/farshore" up --dir "/a b/\x22%%h$$HOME\x0aUser=0""#;
        assert!(text.contains(&format!("\nUser=7\n{line}\n")), "{text}");
    }
}
