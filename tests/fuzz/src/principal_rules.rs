//! Any text as `ssl.principal.mapping.rules`, and after a line feed as a subject. Nothing may panic.

use odeon_tls::PrincipalMapper;

pub(crate) fn check(text: &str) {
    let (rules, subject) = text.split_once('\n').unwrap_or((text, "CN=alice,O=Example"));
    for rules in [rules.to_owned(), format!("RULE:{rules}/")] {
        if let Ok(mapper) = PrincipalMapper::parse(&rules) {
            mapper.map(subject);
        }
    }
}
