//! The `[acme]` table of `central.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base::Name;
use central_core::acme::{CertificateRequest, CertificateSpec, ValidationMethod};
use central_core::yaml::integrations::{domain, email, is_http_challenge, parse_directory};
use settings::scalar::{NAME, PATH, REGION_NAME, STRING, U32};
use settings::shape::{BOOLEAN, Shape, TEXT, TEXTS};
use settings::{SettingValue, flag, table, text};

use crate::secret_source::SecretSource;

const MAX_CERTIFICATES: usize = 32;

/// The limit of Let's Encrypt.
const MAX_DOMAINS: usize = 100;

/// The CA, the account and the certificates to keep valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeConfig {
    /// URL of the CA's directory.
    pub directory: String,
    /// `mailto:` URLs.
    pub contacts: Vec<String>,
    /// PEM file of CAs to trust for the directory, in addition to the public ones.
    pub authorities: Option<PathBuf>,
    /// The binding to an existing account, which some CAs require.
    pub external_account: Option<ExternalAccount>,
    /// The certificates, by the name that listeners use.
    pub certificates: BTreeMap<Name, CertificateSpec>,
}

/// An external account binding (RFC 8555, 7.3.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalAccount {
    /// The key's ID at the CA.
    pub key_id: String,
    /// The HMAC key in Base64.
    pub key: SecretSource,
}

table! {
    pub const ACME = fn read(fields) -> AcmeConfig;
    /// The CA's directory. `http` is accepted only for a loopback address.
    directory: required(TEXT.parsed_by(directory));
    /// Must be `true`: you accept the CA's terms of service.
    accept_terms: custom(Shape::Required(&BOOLEAN), fields.optional("accept_terms", flag));
    {
        match accept_terms {
            Some(None) => fields.missing("accept_terms", "is required; read the CA's terms, then set it to true"),
            Some(Some(false)) => fields.invalid("accept_terms", "must be true; a CA issues only under its terms"),
            Some(Some(true)) | None => {}
        }
    }
    /// An e-mail address, given to the CA with the account.
    contact: optional(TEXT.parsed_by(email));
    /// PEM file of CAs to trust for `directory`, in addition to the public ones and the system's.
    authorities: optional(PATH);
    /// An external account binding (EAB), for CAs that require one.
    external_account: nested(EXTERNAL_ACCOUNT, external_account);
    /// The certificates to keep valid. Range: 0 to 32.
    listed "certificates": each(CERTIFICATE, |fields| certificate(fields, directory.as_deref().unwrap_or_default()));
    {
        let listed = listed?;
        if listed.len() > MAX_CERTIFICATES {
            fields.invalid("certificates", format!("may have at most {MAX_CERTIFICATES} entries"));
        }
        let mut certificates = BTreeMap::new();
        for (at, (name, spec)) in listed.into_iter().enumerate() {
            if certificates.insert(name, spec).is_some() {
                fields.invalid(&format!("certificates[{at}].name"), "is already used by another certificate");
            }
        }
    }
    => AcmeConfig {
        directory: directory?,
        contacts: contact?.iter().map(|address| format!("mailto:{address}")).collect(),
        authorities: authorities?,
        external_account: external_account?,
        certificates,
    }
}

table! {
    const EXTERNAL_ACCOUNT = fn external_account(fields) -> ExternalAccount;
    /// The external account's key ID.
    key_id: required(STRING);
    /// File with its HMAC key in Base64, read at registration.
    key "key_file": required(TEXT.read_by(SecretSource::parse_file));
}

table! {
    const CERTIFICATE = fn certificate(fields, directory: &str) -> (Name, CertificateSpec);
    /// The name that listeners use in `tls.acme`.
    name: required(NAME);
    /// ASCII names. A wildcard begins with `*.`.
    domains: custom(Shape::Required(&Shape::Range(&TEXTS, &1, &MAX_DOMAINS)), fields.list("domains", domain));
    /// How the CA validates the domains. Default: `dns-01`.
    is_http "challenge": optional(Shape::OneOf(&["dns-01", "http-01"]).read_by(is_http_challenge));
    /// Serves all DNS-01 challenges at `_acme-challenge.ALIAS`, for domains that point there by CNAME.
    alias "dns_alias": optional(TEXT.parsed_by(domain));
    /// Only edges in these regions get the key. Default: all.
    regions: optional_list(REGION_NAME);
    /// A certificate profile that the CA offers. Default: the CA's default.
    profile: optional(STRING);
    /// Any change orders a new certificate with a new key at once.
    generation: or(U32, 0);
    {
        let domains: BTreeSet<String> = domains?.into_iter().flatten().collect();
        let is_http = is_http?.unwrap_or(false);
        let alias = alias?;
        let regions = regions?;
        if !(1..=MAX_DOMAINS).contains(&domains.len()) {
            fields
                .invalid("domains", format!("must list 1 to {MAX_DOMAINS} names, such as [\"api.example.com\"]"));
        }
        if is_http && domains.iter().any(|domain| domain.starts_with('*')) {
            fields.invalid("challenge", "must be \"dns-01\" for a wildcard");
        }
        if alias.as_ref().is_some_and(|alias| is_http || alias.starts_with('*')) {
            fields.invalid("dns_alias", "needs `challenge = \"dns-01\"`, and may not be a wildcard");
        }
        if regions.as_ref().is_some_and(Vec::is_empty) {
            fields.invalid("regions", "would give the certificate to no edge; leave it out for all regions");
        }
        let request = CertificateRequest {
            directory: directory.to_owned(),
            domains,
            profile: profile?,
            generation: generation?,
        };
        let validation = if is_http { ValidationMethod::Http } else { ValidationMethod::Dns { alias } };
    }
    => (name?, CertificateSpec { request, validation, regions: regions.map(BTreeSet::from_iter) })
}

fn directory(value: &SettingValue) -> Result<String, String> {
    parse_directory(&text(value)?)
}
