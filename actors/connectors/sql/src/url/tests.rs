use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn parse(url: &str) -> Result<Endpoint, String> {
    Endpoint::parse(url, Some("u"), None).map_err(|error| error.message)
}

#[test]
fn a_url_gives_its_server_database_and_login() {
    let url = "jdbc:postgresql://[::1]:6432/my%20db?user=a%26b&password=p%3D1&currentSchema=s&connectTimeout=3";
    let endpoint = Endpoint::parse(url, None, None).unwrap();
    assert_eq!((&*endpoint.host, endpoint.port), ("::1", 6432));
    assert_eq!(endpoint.database.as_deref(), Some("my db"));
    assert_eq!(endpoint.user, "a&b");
    assert_eq!(endpoint.password.unwrap().expose(), "p=1");
    assert_eq!(endpoint.session, [("search_path".into(), Param::text("s"))]);
    assert_eq!(endpoint.connect_timeout, Duration::from_secs(3));

    let endpoint = parse("jdbc:mariadb://db?user=x&connectTimeout=300&useUnicode=true").unwrap();
    assert_eq!((endpoint.dialect, endpoint.port), (Dialect::MySql, 3306));
    assert_eq!((&*endpoint.user, endpoint.database), ("u", None));
    assert_eq!(endpoint.connect_timeout, Duration::from_millis(300));
}

#[test]
fn the_drivers_tls_parameters_select_their_mode() {
    use TlsMode::*;
    let trusting = "postgresql://h/?ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory";
    for (url, mode) in [
        ("postgresql://h/", Preferred),
        ("postgresql://h/?ssl=true", VerifyFull),
        ("postgresql://h/?ssl=true&sslmode=require", Required),
        ("postgresql://h/?sslmode=require&sslrootcert=/ca", VerifyAuthority),
        (trusting, Required),
        ("mysql://h/?useSSL=false", Disabled),
        ("mysql://h/?requireSSL=true", Required),
        ("mysql://h/?useSSL=true&verifyServerCertificate=true", VerifyAuthority),
        ("mysql://h/?sslMode=VERIFY_IDENTITY&useSSL=false", VerifyFull),
        ("mariadb://h/?sslMode=trust", Required),
        ("mariadb://h/?useSsl=true", VerifyFull),
        ("mariadb://h/?useSsl=true&trustServerCertificate=true", Required),
    ] {
        assert_eq!(parse(&format!("jdbc:{url}")).unwrap().tls_mode, mode, "{url}");
    }
    let url = "jdbc:mysql://h/?trustCertificateKeyStoreUrl=file:///etc/ca.jks";
    assert_eq!(parse(url).unwrap().stores.trust_store.unwrap(), "/etc/ca.jks");
}

#[test]
fn an_error_names_what_is_not_supported_and_quotes_no_password() {
    for (url, expected) in [
        ("jdbc:oracle:thin:u/secret@h", "jdbc:postgresql://"),
        ("jdbc:mysql://u:secret@h/d", "connection.password"),
        ("jdbc:mysql://a,b/d?password=secret", "only one HOST:PORT"),
        ("jdbc:mysql://h:0/d", "HOST:PORT"),
        (
            "jdbc:mysql://h/d?allowLoadLocalInfile=true",
            "\"allowLoadLocalInfile\" is supported only as false",
        ),
        ("jdbc:mysql://h/d?socketFactory=secret", "is not supported"),
        ("jdbc:mysql://h/d?tlsVersions=TLSv1.3", "TLSv1.2"),
        ("jdbc:mysql://h/d?sessionVariables=a=f(secret)", "constant"),
        ("jdbc:postgresql://h/d?options=-c+TimeZone=CET", "only to UTC"),
        ("jdbc:postgresql://h/d?useSSL=true", "\"useSSL\" is supported only as false"),
        ("jdbc:postgresql://h/d?sslmode=secret", "verify-full"),
        ("jdbc:postgresql://h/d?sslcert=/c", "needs sslkey"),
        ("jdbc:postgresql://%2Ftmp/d", "HOST:PORT"),
    ] {
        let message = parse(url).unwrap_err();
        assert!(message.contains(expected) && !message.contains("secret"), "{message}");
    }
}

#[test]
fn tuning_parameters_are_accepted_and_listed_as_ignored() {
    let url = "jdbc:mysql://h/d?serverTimezone=Asia/Seoul&useUnicode=true&socketTimeout=9&tlsVersions=TLSv1.2,TLSv1.3";
    let endpoint = parse(url).unwrap();
    assert_eq!(endpoint.ignored, ["socketTimeout", "serverTimezone"]);
    assert!(endpoint.session.is_empty() && !endpoint.selects_session_zone);
}

#[test]
fn parameters_set_session_variables() {
    let session = |url: &str| parse(&format!("jdbc:{url}")).unwrap().session;
    let both = [("a".into(), Param::Int(0)), ("b".into(), Param::text("x,y"))];
    assert_eq!(session("mysql://h/?sessionVariables=@@A=0,b='x,y'"), both);
    assert_eq!(session("postgresql://h/?options=-c%20a=0+--b=x,y"), both);
    for (zone, expected) in
        [("GMT%2B8", "+08:00"), ("UTC", "+00:00"), ("Europe/Rome", "Europe/Rome")]
    {
        let url = format!("mysql://h/?forceConnectionTimeZoneToSession=true&serverTimezone={zone}");
        assert_eq!(session(&url), [("time_zone".into(), Param::text(expected))]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_list_of_variables_is_parsed_or_rejected(text in "([-c@é]{0,3}=['é1 ]{0,3}[,; ]?){1,3}") {
        for dialect in [Dialect::Postgres, Dialect::MySql] {
            let variables = parameters::variables(dialect, &text).unwrap_or_default();
            prop_assert!(variables.iter().all(|(name, _)| !name.is_empty()));
        }
    }

    #[test]
    fn a_mutated_url_is_parsed_or_rejected(
        edits in prop::collection::vec((0..70usize, "[]\\[:/?&=%@é0a]{0,2}"), 1..4),
    ) {
        let mut url = "jdbc:postgresql://[::1]:5432/db?sslmode=verify-ca&sslrootcert=file:/a%20b".to_owned();
        for (at, text) in edits {
            url.replace_range(url.floor_char_boundary(at)..url.ceil_char_boundary(at + 1), &text);
        }
        fuzz_url(&url);
    }
}
