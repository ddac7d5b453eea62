//! The option `tls` of this process, and its copy of the setting `require_tls`.
//!
//! An instance connects to others before it has its catalog. So a file in the data folder records that the cluster
//! requires TLS. A member without the file also speaks plain text, which lets a running cluster turn TLS on one instance
//! at a time. An instance that is not a member yet never does.

use super::folder::{DataFolder, delete_small_file, save_small_file};
use crate::host::clock;
use crate::net;
use boot::Config;
use boot::tls::TlsConfig;
use metrics::{Snapshot, registry};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use tls::{InstanceCertificate, InstanceFiles};

pub const REQUIRED_FILE: &str = "require_tls";
/// How long before the certificate expires `status` begins to warn.
const WARNING_S: i64 = 30 * 86_400;

tx_local! {
    static FOLDER: RefCell<PathBuf> = RefCell::default();
    /// Whether the catalog is known to be recent. An older one could lift a requirement that is still in force.
    static IS_ONLINE: Cell<bool> = const { Cell::new(false) };
}

/// Loads the instance's certificate; None without the option `tls`.
///
/// Errors: `Config`.
pub fn load_certificate(config: &Config) -> Result<Option<InstanceCertificate>> {
    let load = |option: &TlsConfig| {
        let (certificate, key) = (Path::new(&option.files.certificate), Path::new(&option.files.key));
        let files = InstanceFiles {
            certificate,
            key,
            ca: option.ca.as_ref(),
            client_ca: option.client_ca.as_ref().map(Path::new),
        };
        InstanceCertificate::load(&files, &config.advertise.host)
    };
    config.tls.as_ref().map(load).transpose().map_err(|error| error.with_subject("picodata.start: tls"))
}

/// Errors: `Config` if the folder's cluster requires TLS, and the configuration has none.
pub fn check_required(config: &Config, folder: &DataFolder) -> Result<()> {
    let file = folder.path().join(REQUIRED_FILE);
    if config.tls.is_some() || !file.exists() {
        return Ok(());
    }
    let hint =
        format!("add the option; or set require_tls to false, and delete {} if it is still there", file.display());
    Err(Error::new(Code::Config, "picodata.start: tls is missing, and this instance's cluster requires TLS")
        .with_hint(hint))
}

/// Starts the gateway if the option `tls` is set.
///
/// Errors: `Config`, `Storage`.
pub fn start(config: &Config, folder: &DataFolder, is_member: bool) -> Result<()> {
    net::tls::stop();
    check_required(config, folder)?;
    let Some(certificate) = load_certificate(config)? else { return Ok(()) };
    FOLDER.set(folder.path().to_owned());
    net::tls::start(certificate, folder.path(), is_member && !folder.path().join(REQUIRED_FILE).exists())
}

/// Records in the data folder whether TLS is required. Call when the instance has become a member.
///
/// Errors: `Storage`.
pub fn save_requirement() -> Result<()> {
    let Some(gateway) = net::tls::gateway() else { return Ok(()) };
    FOLDER.with_borrow(|folder| match gateway.allows_plaintext() {
        true => delete_small_file(folder, REQUIRED_FILE),
        false => save_small_file(folder, REQUIRED_FILE, b""),
    })
}

/// Like `follow_setting`, once the instance is online.
pub fn on_online(is_required: bool) {
    IS_ONLINE.set(true);
    follow_setting(is_required);
}

/// Applies the value of the setting `require_tls`.
pub fn follow_setting(is_required: bool) {
    let Some(gateway) = net::tls::gateway().filter(|gateway| gateway.allows_plaintext() == is_required) else { return };
    if is_required || IS_ONLINE.get() {
        gateway.set_allows_plaintext(!is_required);
        log::info!("tls: plain text is {} from now on", if is_required { "refused" } else { "allowed" });
        save_requirement().unwrap_or_else(|error| log::error!("tls: {error}"));
    }
}

/// The Unix time at which the instance's certificate expires, if that is soon or past.
pub fn imminent_expiry_s() -> Option<i64> {
    let now_s = clock::wall_us() / 1_000_000;
    net::tls::gateway().map(|gateway| gateway.expires_at_s()).filter(|at_s| *at_s < now_s + WARNING_S)
}

/// Adds the gateway's metrics. It reads files, so do not call it on the tx thread.
pub fn collect(snapshot: &mut Snapshot) {
    let Some(gateway) = net::tls::gateway() else { return };
    let statistics = gateway.statistics();
    snapshot.add(&registry::TLS_CLIENTS, &[], statistics.clients);
    snapshot.add(&registry::TLS_PLAINTEXT_CONNECTIONS, &[], statistics.plaintext_connections);
    snapshot.add(&registry::TLS_FAILED_CONNECTIONS, &[], statistics.failed_connections);
    snapshot.add(&registry::TLS_CERTIFICATE_STALE, &[], statistics.is_certificate_stale);
    snapshot.add(&registry::CERTIFICATE_EXPIRY, &["tls"], gateway.expires_at_s() as f64);
}
