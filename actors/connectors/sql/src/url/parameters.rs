//! The URL parameters that need no implementation, and those that set session variables.
//!
//! A parameter is accepted without effect only if ignoring it neither changes a value nor weakens security.

use crate::dialect::{Dialect, Param};

/// Parameters that request what the connectors do anyway, as `NAME=VALUE`, or as `NAME` for any value.
const SATISFIED_POSTGRES: &str = "stringtype=unspecified rewritebatchedinserts tcpkeepalive=true tcpnodelay=true \
    defaultrowfetchsize readonly=false gssencmode=disable gssencmode=allow channelbinding=prefer \
    sslnegotiation=postgres";
const SATISFIED_MYSQL: &str = "allowpublickeyretrieval=true autoreconnect cacheprepstmts characterencoding=utf8 \
    characterencoding=utf-8 characterencoding=utf8mb4 clientcertificatekeystoretype=jks \
    clientcertificatekeystoretype=pkcs12 trustcertificatekeystoretype=jks trustcertificatekeystoretype=pkcs12 \
    nullcatalogmeanscurrent=true nulldatabasemeanscurrent=true permitmysqlscheme rewritebatchedstatements \
    usecursorfetch useserverprepstmts=true useunicode=true zerodatetimebehavior=converttonull \
    zerodatetimebehavior=convert_to_null allowloadlocalinfile=false allowurlinlocalinfile=false \
    allowlocalinfile=false autodeserialize=false yearisdatetype=true sendfractionalseconds=true \
    jdbccomplianttruncation=true uselegacydatetimecode=false useoldaliasmetadatabehavior=false";

/// Parameters that tune the Java driver, or that it ignores too, in the same form. A task warns about them.
const IGNORED: &str = "sockettimeout tcpkeepalive tcpnodelay characterencoding charset useunicode autoreconnect \
    rewritebatchedstatements allowmultiqueries createdatabaseifnotexist servertimezone ssl=false usessl=false";
const IGNORED_POSTGRES: &str = "stringtype preparethreshold preparedstatementcachequeries preferquerymode \
    preparedstatementcachesizemib binarytransfer autosave loggerlevel loglevel logunclosedconnections \
    logservererrordetail assumeminserverversion loadbalancehosts hostrecheckseconds cancelsignaltimeout \
    sendbuffersize receivebuffersize adaptivefetch protocolversion gssencmode=prefer allowpublickeyretrieval";
const IGNORED_MYSQL: &str = "uselegacydatetimecode usetimezone usejdbccomplianttimezoneshift preserveinstants \
    charactersetresults connectioncollation tinyint1isbit useserverprepstmts prepstmtcachesize \
    prepstmtcachesqllimit defaultfetchsize usecompression useinformationschema uselocalsessionstate \
    uselocaltransactionstate useaffectedrows usebulkstmts cacheresultsetmetadata cacheserverconfiguration \
    elidesetautocommits maintaintimestats failoverreadonly maxreconnects initialtimeout autoreconnectforpools \
    maxallowedpacket nettimeoutforstreamingresults interactiveclient connectionattributes profilesql \
    logslowqueries nullnamepatternmatchesall nullcatalogmeanscurrent nulldatabasemeanscurrent \
    zerodatetimebehavior=exception";

/// The session variables that the connectors depend on, each with the value that it must have.
const FIXED_VARIABLES: &[(&str, &str)] = &[
    ("autocommit", "1"),
    ("bytea_output", "hex"),
    ("character_set_client", "utf8mb4"),
    ("character_set_connection", "utf8mb4"),
    ("character_set_results", "utf8mb4"),
    ("client_encoding", "UTF8"),
    ("datestyle", "ISO"),
    ("extra_float_digits", "3"),
    ("timezone", "UTC"),
];

/// Whether a parameter, in lower case, is ignored rather than satisfied. One that is neither is an error.
pub(super) fn is_ignored(dialect: Dialect, name: &str, value: &str) -> Result<bool, String> {
    let (satisfied, ignored) = match dialect {
        Dialect::Postgres => (SATISFIED_POSTGRES, IGNORED_POSTGRES),
        Dialect::MySql => (SATISFIED_MYSQL, IGNORED_MYSQL),
    };
    let mut values = Vec::new();
    for (list, is_ignored) in [(satisfied, false), (ignored, true), (IGNORED, true)] {
        for entry in list.split(' ') {
            match entry.split_once('=').unwrap_or((entry, value)) {
                entry if entry == (name, value) => return Ok(is_ignored),
                (known, allowed) if known == name => values.push(allowed),
                _ => {}
            }
        }
    }
    Err(match values.is_empty() {
        true => "is not supported; remove it".into(),
        false => format!("is supported only as {}", values.join(" or ")),
    })
}

/// Parses PostgreSQL's `options` (`-c a=1 --b=x`) or MySQL's `sessionVariables` (`a=1,b='x,y'`).
pub(super) fn variables(dialect: Dialect, text: &str) -> Result<Vec<(String, Param)>, String> {
    let mut is_quoted = false;
    let parts = text.split(|c| {
        is_quoted ^= c == '\'';
        match dialect {
            Dialect::Postgres => c == ' ',
            Dialect::MySql => !is_quoted && ",;".contains(c),
        }
    });
    let invalid = "must be a list of NAME=VALUE, with constant values and without escapes";
    let mut variables = Vec::new();
    for part in parts.filter(|part| !matches!(*part, "" | "-c")) {
        let (name, value) = part.split_once('=').ok_or(invalid)?;
        let prefixes = ["-c", "--", "@@", "session."];
        let name =
            prefixes.into_iter().fold(name.trim(), |name, prefix| name.trim_start_matches(prefix));
        let (name, value) = (name.to_ascii_lowercase().replace('-', "_"), value.trim());
        let unquoted = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
        let text = unquoted.filter(|_| dialect == Dialect::MySql).unwrap_or(value);
        let fixed = FIXED_VARIABLES.iter().find(|(known, _)| *known == name);
        if name.is_empty() || text.contains(['\'', '\\', '(', '@']) {
            return Err(invalid.into());
        } else if let Some((_, fixed)) =
            fixed.filter(|(_, fixed)| !text.eq_ignore_ascii_case(fixed))
        {
            return Err(format!("can set {name} only to {fixed}"));
        }
        variables.push((name, value.parse().map_or_else(|_| Param::text(text), Param::Int)));
    }
    Ok(variables)
}
