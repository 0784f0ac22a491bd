//! `portolan auth context`: adds, selects, lists and removes contexts.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::file::{Connection, ContextFile};
use crate::args::{ContextArgs, ContextCommand};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{environment, files, out};

pub fn run(options: ContextArgs) -> CliResult {
    let path = super::required_file_path(&environment::variable)?;
    let file = apply(&path, options.command)?;
    let is_current = |name: &String| file.current.as_ref() == Some(name);
    if options.json {
        let row = |(name, to): (&String, &Connection)| {
            let current = is_current(name);
            json!({"name": name, "current": current, "mesh": to.mesh, "admin": to.admin, "credentials": to.credentials,
                "ca": to.ca, "signed_in": to.session.is_some()})
        };
        out::json(&file.contexts.iter().map(row).collect());
        return Ok(());
    }
    let shown = |dir: &Option<PathBuf>| dir.as_ref().map(|dir| dir.display().to_string()).unwrap_or_default();
    let table = out::Table::of(&file.contexts)
        .column("current", |(name, _)| if is_current(name) { "*" } else { "" })
        .column("name", |(name, _)| name)
        .column("mesh", |(_, to)| shown(&to.mesh))
        .column("admin", |(_, to)| to.admin.join(","))
        .column("credentials", |(_, to)| {
            if to.session.is_some() { "signed in".to_owned() } else { shown(&to.credentials) }
        })
        .build();
    if table.is_empty() {
        out::line("no contexts; create one with `portolan auth context add`");
        return Ok(());
    }
    table.print(0);
    for name in super::VARIABLES.into_iter().filter(|name| environment::variable(name).is_some()) {
        out::stderr_line(format_args!("warning: {name} is set and overrides the current context"));
    }
    Ok(())
}

/// Runs the command and returns the contexts after it.
fn apply(path: &Path, command: ContextCommand) -> Result<ContextFile, CliError> {
    match command {
        ContextCommand::Add { name, mesh, admin, credentials, select } => {
            admin.iter().try_for_each(|address| check_address(address))?;
            let connection = Connection {
                mesh: directory(mesh)?,
                admin,
                credentials: directory(credentials)?,
                ..Connection::default()
            };
            ContextFile::update(path, |file| {
                if select || file.contexts.is_empty() {
                    file.current = Some(name.to_string());
                }
                file.contexts.insert(name.to_string(), connection);
                files::remove(&super::context_members(path, name.as_str()))
            })
        }
        ContextCommand::Use { name } => ContextFile::update(path, |file| {
            file.get(name.as_str())?;
            file.current = Some(name.to_string());
            Ok(())
        }),
        ContextCommand::Remove { name } => ContextFile::update(path, |file| {
            file.get(name.as_str())?;
            file.contexts.remove(name.as_str());
            // Selecting another context would send the next command to a mesh that nobody chose.
            file.current.take_if(|current| current.as_str() == name.as_str());
            files::remove(&super::context_members(path, name.as_str()))
        }),
        ContextCommand::List => ContextFile::read(path),
    }
}

pub(super) fn check_address(address: &str) -> CliResult {
    let bare = address.trim_start_matches("https://").trim_end_matches('/');
    match bare.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok() => {
            Ok(())
        }
        _other => {
            Err(CliError::new(ExitReason::Usage, format!("--admin {address:?} is not of the form HOST:PORT")))
        }
    }
}

/// Makes the path of an existing directory absolute, so that the context works from anywhere.
fn directory(path: Option<PathBuf>) -> Result<Option<PathBuf>, CliError> {
    let Some(path) = path else { return Ok(None) };
    if !files::is_dir(&path) {
        return Err(CliError::local(format!("{} is not a directory", path.display())));
    }
    std::path::absolute(&path)
        .map(Some)
        .map_err(|error| CliError::local(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_context_is_current_and_removing_it_selects_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("portolan/contexts.toml");
        let add = |name: &str, admin: &str| {
            let name = name.parse().unwrap();
            let admin = vec![admin.to_owned()];
            let credentials = Some(PathBuf::from("."));
            apply(&path, ContextCommand::Add { name, mesh: None, admin, credentials, select: false })
        };
        add("dev", "dev:7500").unwrap();
        let file = add("prod.eu", "[::1]:7500").unwrap();
        assert_eq!(file.current.as_deref(), Some("dev"));
        assert!(file.contexts["dev"].credentials.as_ref().unwrap().is_absolute());
        assert!(add("bad", "no-port").unwrap_err().message().contains("HOST:PORT"));

        let unknown = apply(&path, ContextCommand::Use { name: "prod".parse().unwrap() }).unwrap_err();
        assert!(unknown.to_string().contains("the contexts are dev, prod.eu"), "{unknown}");
        apply(&path, ContextCommand::Use { name: "prod.eu".parse().unwrap() }).unwrap();
        apply(&path, ContextCommand::Remove { name: "prod.eu".parse().unwrap() }).unwrap();
        let file = apply(&path, ContextCommand::List).unwrap();
        assert_eq!((file.current, file.contexts.len()), (None, 1));

        files::write(&path, "current = \"a\"\ncurent = 1\n", files::ReadAccess::Owner).unwrap();
        assert!(add("dev", "dev:7500").unwrap_err().message().contains("contexts.toml:2: "));
    }
}
