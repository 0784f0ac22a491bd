//! Parsing and export of DNS zones.

use base::Name;
use settings::shape::TEXT;
use settings::{SettingValue, text, word};
use wire::catalog::ManagedZone;

use super::integrations;
use crate::catalog::url;

/// Leaves room for `REGION.api.` in the 253 characters of a DNS name.
const MAX_DOMAIN_LEN: usize = 185;

const MAX_URL_BYTES: usize = 2_048;

section! {
    pub(super) fn read(fields) -> ManagedZone;
    /// Always `dns`. The zone's certificate has the same name.
    name: required(TEXT.parsed_by(zone_name));
    /// The domain that is delegated to the edges, such as `mesh.example.com`.
    domain: required(TEXT.parsed_by(zone_domain));
    /// The port on which edges answer queries. Resolvers ask only port 53.
    dns_port: or(range!(u16, 1, 65_535), 53);
    /// The port on which edges serve HTTPS.
    https_port: or(range!(u16, 1, 65_535), 443);
    /// The TTL of answers. A stopping edge keeps serving for this long.
    ttl_s: or(range!(u32, 1, 60), 30);
    /// The URL of an `.mmdb` or `.mmdb.gz` file of cities or countries, which name servers download daily.
    geo_database: optional(TEXT.parsed_by(database_url));
    {
        if dns_port? == https_port? {
            fields.invalid("https_port", "must differ from `dns_port`");
        }
    }
}

fn zone_name(value: &SettingValue) -> Result<Name, String> {
    let name: Name = word(value)?;
    if name.as_str() == ManagedZone::NAME {
        return Ok(name);
    }
    Err(format!("must be {}, because a mesh has one zone", ManagedZone::NAME))
}

fn zone_domain(value: &SettingValue) -> Result<String, String> {
    let is_zone = |name: &String| !name.starts_with('*') && name.len() <= MAX_DOMAIN_LEN;
    integrations::domain(value).ok().filter(is_zone).ok_or_else(|| {
        format!("must be a domain such as mesh.example.com, of at most {MAX_DOMAIN_LEN} ASCII characters")
    })
}

/// Edges, exports and the audit log get the URL, so it may have no part that usually holds a secret.
fn database_url(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    if given.len() <= MAX_URL_BYTES && url::check_http(&given).is_ok() {
        return Ok(given);
    }
    Err("must be a URL without a user or a query, such as https://files.example.com/city.mmdb".to_owned())
}
