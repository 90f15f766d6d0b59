//! A MySQL account's privileges on whole databases. Unlike the catalog, `SHOW GRANTS` includes those of active roles.

use odeon_connect::Result;
use odeon_connect_sql::direct::Connection;

use super::patterns::{Token, fits};
use super::row;

pub(super) struct Grants {
    pub(super) account: String,
    lines: Vec<Line>,
}

struct Line {
    is_revoked: bool,
    privileges: String,
    /// A pattern as in `LIKE`.
    databases: String,
}

impl Line {
    /// Returns `None` for the grant of a role, a table or a routine.
    fn parse(line: &str) -> Option<Self> {
        let (verb, rest) = line.split_once(' ')?;
        let (privileges, rest) = rest.split_once(" ON ")?;
        let (object, _) = rest.split_once(".* ")?;
        let databases = match object.get(..1)? {
            "*" => "%".to_owned(),
            quote @ ("`" | "\"") => {
                object[1..].strip_suffix(quote)?.replace(&quote.repeat(2), quote)
            }
            _ => object.to_owned(),
        };
        Some(Self { is_revoked: verb == "REVOKE", privileges: privileges.to_owned(), databases })
    }

    fn covers(&self, privilege: &str, database: &str) -> bool {
        let mut characters = self.databases.chars();
        let pattern = std::iter::from_fn(|| {
            Some(match characters.next()? {
                '%' => Token::Any,
                '_' => Token::One,
                '\\' => Token::Exact(characters.next()?),
                other => Token::Exact(other),
            })
        });
        self.privileges.split(", ").any(|own| own == privilege || own == "ALL PRIVILEGES")
            && fits(pattern, database)
    }
}

impl Grants {
    pub(super) async fn read(database: &mut Connection) -> Result<Self> {
        let [current] = row(database, "SELECT CURRENT_USER()").await?;
        let (user, host) = current.rsplit_once('@').unwrap_or((current.as_str(), "%"));
        let account = format!("{}@{}", database.quote(user), database.quote(host));
        let lines = database.query("SHOW GRANTS", &[]).await?.concat();
        Ok(Self { account, lines: lines.iter().filter_map(|line| Line::parse(line)).collect() })
    }

    /// The statement that grants a list of privileges, unless the account has them all.
    pub(super) fn missing(&self, privileges: &str, database: &str) -> Option<String> {
        let has = |privilege: &str| {
            let lines = || self.lines.iter().filter(|line| line.covers(privilege, database));
            lines().next().is_some() && lines().all(|line| !line.is_revoked)
        };
        // The server uses only the most specific grant, so one with escaped wildcards must be extended.
        let mut patterns = self.lines.iter().map(|line| line.databases.as_str());
        let escaped =
            patterns.find(|pattern| *pattern != database && pattern.replace('\\', "") == database);
        let name = escaped.unwrap_or(database).replace('`', "``");
        (!privileges.split(", ").all(has))
            .then(|| format!("GRANT {privileges} ON `{name}`.* TO {}", self.account))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_grants_on_the_whole_database_count() {
        let plain = Some("GRANT SELECT, CREATE ON `a_b`.* TO u");
        for (shown, expected) in [
            ("GRANT ALL PRIVILEGES ON *.* TO u", None),
            ("GRANT SELECT ON *.* TO u\nGRANT CREATE, DROP ON \"a%\".* TO u", None),
            ("GRANT SELECT, CREATE VIEW ON `a_b`.* TO u", plain),
            ("GRANT ALL PRIVILEGES ON `a_b`.`t` TO u\nGRANT `r` TO u", plain),
            ("GRANT SELECT, CREATE ON *.* TO u\nREVOKE CREATE ON `a_b`.* FROM u", plain),
            (r"GRANT SELECT ON `a\_b`.* TO u", Some(r"GRANT SELECT, CREATE ON `a\_b`.* TO u")),
        ] {
            let grants = Grants {
                account: "u".into(),
                lines: shown.lines().filter_map(Line::parse).collect(),
            };
            assert_eq!(grants.missing("SELECT, CREATE", "a_b").as_deref(), expected, "{shown}");
        }
    }
}
