//! Accepts Kerberos tickets with the system's GSS-API library (MIT Kerberos). Accepting needs no contact with a KDC.

use std::ffi::{CString, c_char};
use std::sync::Mutex;

use libgssapi::context::{CtxFlags, SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::error::Error;
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, OidSet};
use odeon_kernel::locks;
use odeon_security::sasl::gssapi::{Acceptor, Context};
use odeon_security::sasl::settings::KerberosSettings;

/// The JVM option with which Kafka is given another file than `/etc/krb5.conf`.
const CONFIG_OPTION: &str = "-Djava.security.krb5.conf=";

/// Held from naming a keytab, which the library keeps in a global variable, until the credential has copied it.
static KEYTAB: Mutex<()> = Mutex::new(());

#[expect(unsafe_code, reason = "libgssapi has no binding that selects a keytab")]
unsafe extern "C" {
    /// Names the keytab of the credentials that are acquired next. Null restores the default.
    fn krb5_gss_register_acceptor_identity(keytab: *const c_char) -> u32;
}

/// A listener's credential. The library reads the keytab at each login, so new keys need no restart.
struct Keytab {
    credential: Cred,
    default_realm: String,
}

/// Checks that the keytab has a key for the listener's principal. Blocks.
pub(super) fn acceptor(settings: &KerberosSettings) -> Result<Box<dyn Acceptor>, String> {
    check_config_file()?;
    let principal = &settings.principal;
    let keytab = settings.keytab.as_deref();
    let credential = acquire(principal, keytab).map_err(|error| {
        let keytab = keytab.unwrap_or("the default keytab");
        format!("cannot load the keys of {principal} from {keytab}: {error}")
    })?;
    // The library completes a name without a realm. Without a default realm, the rule DEFAULT matches no principal.
    let completed = name("any").and_then(|name| name.canonicalize(Some(GSS_MECH_KRB5)));
    let completed = completed.and_then(|name| text(&name)).unwrap_or_default();
    let default_realm = completed.strip_prefix("any@").unwrap_or_default();
    match default_realm {
        "" => tracing::warn!(
            principal,
            "krb5.conf has no default_realm, so the Kerberos rule DEFAULT maps no principal"
        ),
        _ => tracing::info!(principal, default_realm, "loaded the Kerberos keys"),
    }
    Ok(Box::new(Keytab { credential, default_realm: default_realm.to_owned() }))
}

/// The file decides the default realm, and thereby who gets which user name, so Kafka's option must not be ignored.
fn check_config_file() -> Result<(), String> {
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    let mut options = options.split_whitespace();
    let requested = options.find_map(|option| option.strip_prefix(CONFIG_OPTION));
    let in_use = std::env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".to_owned());
    match requested.map(|file| file.trim_matches(['"', '\''])) {
        Some(file) if file != in_use => Err(format!(
            "KAFKA_OPTS has {CONFIG_OPTION}{file}, but the Kerberos library reads {in_use}; set KRB5_CONFIG={file}"
        )),
        _ => Ok(()),
    }
}

fn acquire(principal: &str, keytab: Option<&str>) -> Result<Cred, Box<dyn std::error::Error>> {
    let path = keytab.map(|path| path.strip_prefix("file:").unwrap_or(path));
    let path = path.map(CString::new).transpose()?;
    let (name, mechanisms) = (name(principal)?, OidSet::singleton(GSS_MECH_KRB5)?);
    let _naming = locks::lock(&KEYTAB);
    register(path.as_ref())?;
    let credential = Cred::acquire(Some(&name), None, CredUsage::Accept, Some(&mechanisms));
    let credential = credential.map_err(|error| error.to_string());
    register(None)?;
    Ok(credential?)
}

#[expect(unsafe_code, reason = "libgssapi has no binding that selects a keytab")]
fn register(keytab: Option<&CString>) -> Result<(), &'static str> {
    let keytab = keytab.map_or(std::ptr::null(), |path| path.as_ptr());
    // SAFETY: the pointer is null or points to a C string, which the library copies before it returns.
    match unsafe { krb5_gss_register_acceptor_identity(keytab) } {
        0 => Ok(()),
        _ => Err("the Kerberos library rejected the keytab's name"),
    }
}

fn name(principal: &str) -> Result<Name, Error> {
    Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))
}

/// A name that is not UTF-8 becomes empty, which no rule maps, so that two such names cannot become the same user.
fn text(name: &Name) -> Result<String, Error> {
    Ok(String::from_utf8(name.display_name()?.to_vec()).unwrap_or_default())
}

impl Acceptor for Keytab {
    fn context(&self) -> Box<dyn Context> {
        Box::new(Login(Mutex::new(ServerCtx::new(Some(self.credential.clone())))))
    }

    fn default_realm(&self) -> &str {
        &self.default_realm
    }
}

impl std::fmt::Debug for Keytab {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keytab").finish_non_exhaustive()
    }
}

/// The lock is never contended. It is there because a context is not `Sync`.
struct Login(Mutex<ServerCtx>);

impl Context for Login {
    fn accept(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        let reply = locks::lock(&self.0).step(token, None).map_err(|error| error.to_string())?;
        Ok(reply.map(|token| token.to_vec()).unwrap_or_default())
    }

    fn client(&self) -> Result<Option<String>, String> {
        if !locks::lock(&self.0).is_complete() {
            return Ok(None);
        }
        let flags = locks::lock(&self.0).flags().map_err(|error| error.to_string())?;
        if flags.contains(CtxFlags::GSS_C_ANON_FLAG) {
            return Err("the ticket is anonymous".to_owned());
        }
        let client = locks::lock(&self.0).source_name().and_then(|name| text(&name));
        client.map(Some).map_err(|error| error.to_string())
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let signed = locks::lock(&self.0).wrap(false, message);
        Ok(signed.map_err(|error| error.to_string())?.to_vec())
    }

    fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let contents = locks::lock(&self.0).unwrap(message);
        Ok(contents.map_err(|error| error.to_string())?.to_vec())
    }
}
