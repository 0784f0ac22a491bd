//! Generates node configuration files. All paths start with a root: empty on a simulated machine, the node's own
//! directory on a real one.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};

use base::base64;

use super::{ADMIN, CALLS, CLICKHOUSE, MESH, WEBHOOK_KEY, WEBHOOKS};

/// Where a node's certificate is, below its root.
pub(crate) const CREDENTIALS: &str = "/credentials";
/// What it keeps.
pub(crate) const DATA: &str = "/data";
/// What central seals secrets with.
pub(crate) const SEAL_KEYS: &str = "/data/seal.keys";
/// The file with the webhook's signing secret.
pub(crate) const WEBHOOK_SECRET: &str = "/data/webhook.secret";

/// A central node's entry in the member list.
#[derive(Clone, Debug)]
pub(crate) struct MemberConfig {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) mesh: SocketAddr,
}

/// The file of the central node numbered `id`, which listens at `private_addr`.
pub(crate) fn central(root: &str, private_addr: Ipv4Addr, id: u64, members: &[MemberConfig]) -> String {
    let mut text = format!(
        "data = \"{root}{DATA}\"\nid = {id}\nseal_keys = \"{root}{SEAL_KEYS}\"\n\
         [mesh]\nlisten = \"{private_addr}:{MESH}\"\ncredentials = \"{root}{CREDENTIALS}\"\n\
         [admin]\nlisten = \"{private_addr}:{ADMIN}\"\n",
    );
    for MemberConfig { id, name, region, mesh } in members {
        // Writing to a string cannot fail.
        let _infallible = write!(
            text,
            "[[members]]\nid = {id}\nname = \"{name}\"\nregion = \"{region}\"\nmesh = \"{mesh}\"\n"
        );
    }
    text
}

/// The file of an edge that listens at `private_addr` and whose mesh endpoint others reach `at`; `centrals` are written with
/// their ports.
pub(crate) fn edge(root: &str, private_addr: Ipv4Addr, at: SocketAddr, centrals: &[String]) -> String {
    let seeds: Vec<String> = centrals.iter().map(|central| format!("\"{central}\"")).collect();
    format!(
        "data = \"{root}{DATA}\"\ncentral = [{}]\n\
         [mesh]\nlisten = \"{private_addr}:{MESH}\"\nadvertise = \"{at}\"\ncredentials = \"{root}{CREDENTIALS}\"\n\
         [[ingress]]\nlisten = \"{private_addr}:{CALLS}\"\n",
        seeds.join(", "),
    )
}

/// What an edge's file says of call records.
pub(crate) fn records(directory: &str) -> String {
    format!("[record]\ndirectory = \"{directory}\"\nkeep = 1000\nsuccess_per_mille = 1000\n")
}

/// The text of [`SEAL_KEYS`].
pub(crate) fn seal_keys() -> String {
    format!("1 {:064x}\n", 7)
}

/// The tables that make ClickHouse, on the machine at `address`, the usage store.
pub(crate) fn clickhouse(address: &str) -> String {
    format!("[usage]\nstore = \"clickhouse\"\n[usage.clickhouse]\nurl = \"http://{address}:{CLICKHOUSE}\"\n")
}

/// The table of a webhook whose receiver is on the machine at `address`.
pub(crate) fn webhook(root: &str, address: &str) -> String {
    format!(
        "[[webhooks]]\nname = \"all\"\nurl = \"http://{address}:{WEBHOOKS}/\"\nsecret_file = \"{root}{WEBHOOK_SECRET}\"\n"
    )
}

/// The text of [`WEBHOOK_SECRET`].
pub(crate) fn webhook_secret() -> String {
    format!("whsec_{}\n", base64::encode(WEBHOOK_KEY))
}
