//! Reads the settings that `service=NAME` stands for, from libpq's `pg_service.conf`.

use std::path::{Path, PathBuf};
use std::{env, fs};

use super::catalog;
use super::error::{SettingOrigin, UrlError};
use super::settings::{Setting, Settings};

/// The directories to search for the system-wide service file. libpq's directory is fixed at
/// compile time, so we try those of Debian, PostgreSQL's own RPMs, Alpine, Fedora, and a build from
/// source.
const SYSTEM_DIRECTORIES: [&str; 5] = [
    "/etc/postgresql-common",
    "/etc/sysconfig/pgsql",
    "/etc/postgresql",
    "/etc",
    "/usr/local/pgsql/etc",
];

/// Returns the settings of the service, if one is named. The first file that defines it counts.
pub(super) fn read(settings: &Settings) -> Result<Vec<Setting>, UrlError> {
    let Some(service) = settings.get("service") else { return Ok(Vec::new()) };
    let default = Setting::default_file("servicefile", ".pg_service.conf", ".pg_service.conf");
    if let Some(file) = settings.get("servicefile").or(default.as_ref()) {
        let text = fs::read_to_string(file.path())
            .map_err(|error| file.refuse(&format!("must name a readable file: {error}")))?;
        if let Some(entry) = find_entry(service, file.path(), &text)? {
            return Ok(entry);
        }
    }
    for path in system_files().iter().filter(|path| path.exists()) {
        let text = fs::read_to_string(path).map_err(|error| {
            service.refuse(&format!("needs {} to be readable: {error}", path.display()))
        })?;
        if let Some(entry) = find_entry(service, path, &text)? {
            return Ok(entry);
        }
    }
    Err(service.refuse(
        "must name a service in PGSERVICEFILE, ~/.pg_service.conf or PGSYSCONFDIR/pg_service.conf",
    ))
}

fn system_files() -> Vec<PathBuf> {
    let directories = match env::var_os("PGSYSCONFDIR") {
        Some(directory) => vec![PathBuf::from(directory)],
        None => SYSTEM_DIRECTORIES.map(PathBuf::from).to_vec(),
    };
    directories.iter().map(|directory| directory.join("pg_service.conf")).collect()
}

/// Returns the settings between `[service]` and the next heading.
fn find_entry(
    service: &Setting,
    path: &Path,
    text: &str,
) -> Result<Option<Vec<Setting>>, UrlError> {
    let heading = format!("[{}]", service.value);
    let mut lines = text.lines().map(str::trim).zip(1_usize..);
    if !lines.any(|(line, _)| line.starts_with(&heading)) {
        return Ok(None);
    }
    let mut entry = Vec::new();
    for (line, number) in lines.take_while(|(line, _)| !line.starts_with('[')) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let is_allowed = |name| name != "service" && catalog::find(name).is_some();
        let Some((name, value)) = line.split_once('=').filter(|&(name, _)| is_allowed(name)) else {
            // The line may hold a password, so the error has only its number.
            return Err(service.refuse(&format!(
                "names a service with an invalid line {number} in {}: write parameter=value, with a parameter of \
                libpq and no spaces around =. LDAP and nested services are not supported",
                path.display()
            )));
        };
        entry.push(Setting::new(name, value, SettingOrigin::ServiceFile(path.to_owned())));
    }
    Ok(Some(entry))
}
