//! Turns a database's URL into a JDBC URL, a user and a password. No error quotes its input.

use std::path::Path;

use odeon_connect_copy::settings::Login;
use percent_encoding::percent_decode_str;

use crate::cli::user::one_line_password;
use crate::cli::{Failure, text_file};

const MAX_BYTES: usize = 16 << 10;

/// The login of `url`, whose password may instead be in a file or behind a provider's reference.
pub(super) fn read(
    url: &str,
    file: Option<&Path>,
    reference: Option<&str>,
) -> Result<Login, Failure> {
    let mut login = parse(url)?;
    let password = match (file, reference) {
        (Some(file), _) => one_line_password(&text_file::read_up_to(file, MAX_BYTES)?)?,
        (None, Some(text)) if text.starts_with("${") && text.ends_with('}') => text.to_owned(),
        (None, Some(_)) => {
            return Err(Failure::usage(
                "expected a reference such as '${env:DB_PASSWORD}', in single quotes",
            ));
        }
        (None, None) => return Ok(login),
    };
    set_once(&mut login.password, password)?;
    Ok(login)
}

/// A JDBC URL without its prefix and its parameters, which may be secret.
pub(super) fn location(url: &str) -> &str {
    url.split_once('?').map_or(url, |(location, _)| location).trim_start_matches("jdbc:")
}

fn invalid() -> Failure {
    Failure::usage("expected postgres://, mysql:// or mariadb://, followed by USER[:PASSWORD]@HOST[:PORT]/DATABASE")
        .hint("Within a part, write / as %2F, ? as %3F, @ as %40 and % as %25.")
}

fn decode(text: &str) -> Result<String, Failure> {
    Ok(percent_decode_str(text).decode_utf8().map_err(|_| invalid())?.into_owned())
}

fn set_once(field: &mut Option<String>, value: String) -> Result<(), Failure> {
    match field.replace(value) {
        Some(_) => Err(Failure::usage("the user or the password is given twice")),
        None => Ok(()),
    }
}

fn parse(url: &str) -> Result<Login, Failure> {
    if url.len() > MAX_BYTES {
        return Err(Failure::usage(format!("the URL is longer than {MAX_BYTES} bytes")));
    }
    let (scheme, rest) = url.split_once("://").ok_or_else(invalid)?;
    let scheme = scheme.to_ascii_lowercase();
    let driver = match scheme.trim_start_matches("jdbc:") {
        "postgres" | "postgresql" => "postgresql",
        driver @ ("mysql" | "mariadb") => driver,
        _ => return Err(invalid()),
    };
    let (authority, rest) = rest.split_once('/').ok_or_else(invalid)?;
    // Only JDBC reads a plus sign as a space.
    let rest = rest.replace('+', if scheme.starts_with("jdbc:") { "%20" } else { "%2B" });
    let (database, query) = rest.split_once('?').unwrap_or((rest.as_str(), ""));
    let (account, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if host.is_empty() || database.is_empty() || authority.contains('?') || database.contains('@') {
        return Err(invalid());
    }
    let (user, password) = account.split_once(':').unwrap_or((account, ""));
    let given = |text: &str| (!text.is_empty()).then(|| decode(text)).transpose();
    let url = format!("jdbc:{driver}://{host}/{database}");
    let mut login = Login { url, user: given(user)?, password: given(password)? };
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=') {
            Some(("user", value)) => set_once(&mut login.user, decode(value)?)?,
            Some(("password", value)) => set_once(&mut login.password, decode(value)?)?,
            // The end of a password that is not encoded.
            _ if parameter.contains('@') => return Err(invalid()),
            _ => {
                let separator = if login.url.contains('?') { "&" } else { "?" };
                login.url.extend([separator, parameter]);
            }
        }
    }
    if login.user.is_none() {
        return Err(invalid());
    }
    Ok(login)
}
