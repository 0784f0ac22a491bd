//! The further edges of each region, for `--edges`. They do not fit into the mesh's range of ports, so each round of one
//! edge per region gets a free block of its own, which is saved.

use commands::failure::CliError;
use commands::files::{self, ReadAccess};
use runtime::Host;
use serde::{Deserialize, Serialize};

use super::{EdgeLayout, LocalMeshLayout, Ports};

const EDGES_FILE: &str = "edges.json";

#[derive(Default, Serialize, Deserialize)]
struct SavedEdges {
    /// The edges per region of the last start.
    count: u8,
    /// The ports of the second edges, of the third, and so on.
    blocks: Vec<Ports>,
}

impl LocalMeshLayout {
    /// Gives each region `count` edges, or as many as it had at the last start.
    pub(in crate::up) async fn with_edges(
        mut self,
        host: &Host,
        count: Option<u8>,
    ) -> Result<Self, CliError> {
        let path = self.path(EDGES_FILE);
        let mut saved: SavedEdges =
            files::read(&path).ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
        saved.count = count.unwrap_or(saved.count);
        if saved.count == 0 {
            return Ok(self);
        }
        let further = usize::from(saved.count) - 1;
        while saved.blocks.len() < further {
            let (ports, claim) = Ports::find_free(host, &self.regions).await?;
            self.claims.push(claim);
            if !saved.blocks.contains(&ports) && !self.uses_any(&ports) {
                saved.blocks.push(ports);
            }
        }
        for (ports, number) in saved.blocks.iter().take(further).zip(2_usize..) {
            for edge in Self::new(&self.home, ports).edges {
                let name = format!("{}-{number}", edge.name);
                if self.edges.iter().any(|other| other.name == name) {
                    return Err(CliError::local(format!("two edges would be called {name}"))
                        .hint("choose --regions whose names do not end in a number"));
                }
                self.edges.push(EdgeLayout { name, ..edge });
            }
        }
        self.check(host, None).await?;
        files::write(&path, &serde_json::to_string(&saved).map_err(CliError::local)?, ReadAccess::All)?;
        Ok(self)
    }

    /// Whether a node has one of the edges' ports of a block. No node runs yet, so its ports look free.
    fn uses_any(&self, block: &Ports) -> bool {
        let centrals = self.centrals.iter().flat_map(|node| [node.mesh, node.admin]);
        let edges = self.edges.iter().flat_map(|node| [node.mesh, node.secure, node.plain]);
        let mut own = centrals.chain(edges).chain(self.demos.iter().map(|demo| demo.listen));
        own.any(|at| {
            [&block.edge, &block.secure, &block.plain].iter().any(|ports| ports.contains(&at.port()))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test]
    async fn further_edges_have_ports_of_their_own_and_keep_them() {
        let host = Host::real();
        let home = tempfile::tempdir().unwrap();
        let choose = async |count: Option<u8>| {
            let layout = LocalMeshLayout::choose(&host, home.path(), Some(0), &[]).await.unwrap();
            layout.with_edges(&host, count).await.unwrap()
        };
        let ports = |layout: &LocalMeshLayout| -> BTreeSet<_> {
            layout.edges.iter().flat_map(|edge| [edge.mesh, edge.secure, edge.plain]).collect()
        };
        let one = choose(None).await;
        let three = choose(Some(3)).await;
        assert_eq!((ports(&one).len(), ports(&three).len()), (9, 27));
        assert_eq!((three.edges[4].name.as_str(), three.edges[4].region.as_str()), ("edge-us-2", "us"));
        assert_eq!(ports(&choose(None).await), ports(&three));
        assert_eq!(ports(&choose(Some(1)).await), ports(&one));
    }
}
