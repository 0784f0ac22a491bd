//! Replaces a mesh's data directories with archived ones.

use std::path::Path;
use std::process::Command;

use super::{Mesh, kill};

impl Mesh {
    /// Kills every node, and replaces all data directories and the sealing keys with those in a gzipped tar archive.
    pub fn replace_data(&self, archive: &Path) {
        self.facts.nodes.iter().for_each(|node| kill(node.pid));
        let root = self.dir().join("mesh");
        std::fs::remove_dir_all(root.join("data")).unwrap();
        assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(root).status().unwrap().success());
    }
}

/// The names of the entries of a gzipped tar archive.
pub fn entries(archive: &Path) -> Vec<String> {
    let output = Command::new("tar").arg("-tzf").arg(archive).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// One file of a gzipped tar archive.
pub fn unpacked(archive: &Path, file: &str) -> Vec<u8> {
    let output = Command::new("tar").arg("-xzOf").arg(archive).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}
