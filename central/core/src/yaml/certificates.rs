//! Parsing and export of a tenant's `client_certificates` and of a key's `certificate`.

use base::base64;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use settings::scalar::Scalar;
use settings::shape::Shape::Type;
use settings::shape::TEXT;
use settings::{SettingValue, text};
use wire::catalog::policy::CertificateTrust;

const MAX_AUTHORITIES: usize = 8;
const MAX_PEM_BYTES: usize = 32 * 1024;
const MAX_REVOKED: usize = 4_096;
const MAX_NAME_BYTES: usize = 255;

/// 20 bytes and a leading zero (RFC 5280, 4.1.2.2). A SHA-256 fingerprint is longer, so it is not mistaken for one.
const MAX_SERIAL_DIGITS: usize = 42;

/// Characters in a line of PEM (RFC 7468, 2).
const PEM_LINE: usize = 64;

pub(super) const AUTHORITIES: Scalar<Vec<Vec<u8>>> =
    Scalar { shape: Type("string"), parse: authorities, export: |all| to_pem(all).into() };

section! {
    pub(super) fn trust(fields) -> CertificateTrust;
    /// The certificates of up to 8 CAs, in PEM.
    authorities: required(AUTHORITIES);
    /// Serial numbers of refused certificates, in hexadecimal. Range: 0 to 4096.
    revoked: list(TEXT.parsed_by(serial_number));
    {
        if revoked.as_ref()?.len() > MAX_REVOKED {
            fields.invalid("revoked", format!("may have at most {MAX_REVOKED} items; remove expired certificates"));
        }
    }
}

/// No message quotes the text, which may hold a private key by mistake.
fn authorities(value: &SettingValue) -> Result<Vec<Vec<u8>>, String> {
    const EXPECTED: &str = "must be the CA's certificate in PEM, from -----BEGIN CERTIFICATE----- on";
    let pem = text(value)?;
    if pem.contains("PRIVATE KEY") {
        return Err("holds a private key; give only the CA's certificate".to_owned());
    }
    if pem.len() > MAX_PEM_BYTES {
        return Err(format!("may have at most {MAX_PEM_BYTES} bytes"));
    }
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let certificates = certificates.map_err(|_malformed| EXPECTED)?;
    if certificates.len() > MAX_AUTHORITIES {
        return Err(format!("may have at most {MAX_AUTHORITIES} certificates"));
    }
    let is_readable = |der: &CertificateDer<'_>| x509_parser::parse_x509_certificate(der).is_ok();
    if certificates.is_empty() || !certificates.iter().all(is_readable) {
        return Err(EXPECTED.to_owned());
    }
    Ok(certificates.iter().map(|der| der.to_vec()).collect())
}

/// Accepts the prefix `serial=`, the colons and the capitals that OpenSSL prints.
fn serial_number(value: &SettingValue) -> Result<String, String> {
    let printed = text(value)?.replace(':', "").to_ascii_lowercase();
    let digits = printed.trim_prefix("serial=");
    if !(1..=MAX_SERIAL_DIGITS).contains(&digits.len())
        || !digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        return Err(
            "must be a serial number in hexadecimal, as `openssl x509 -noout -serial` prints it".to_owned()
        );
    }
    Ok(Some(digits.trim_start_matches('0')).filter(|rest| !rest.is_empty()).unwrap_or("0").to_owned())
}

/// Parses a name in a client certificate.
pub(super) fn name(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
        return Err(format!(
            "must be a URI, DNS name, e-mail address or common name in the certificate, of 1 to {MAX_NAME_BYTES} bytes"
        ));
    }
    Ok(name)
}

fn to_pem(certificates: &[Vec<u8>]) -> String {
    let mut pem = String::new();
    for der in certificates {
        pem.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in der.chunks(PEM_LINE / 4 * 3) {
            pem.push_str(&base64::encode(line));
            pem.push('\n');
        }
        pem.push_str("-----END CERTIFICATE-----\n");
    }
    pem
}
