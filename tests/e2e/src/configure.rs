//! Builds the configuration that tests apply to a mesh. Each test case gets its own tenant, keys and models.

use std::fmt::Write as _;

use crate::mesh::Mesh;

/// A tenant with one application and one key, and the models that it may use.
#[derive(Debug)]
pub struct TenantConfig {
    name: String,
    yaml: String,
}

impl TenantConfig {
    /// A story's tenant `name`, with the key [`TenantConfig::key`].
    pub fn new(name: &str) -> Self {
        let mut story = Self { name: name.to_owned(), yaml: String::new() };
        let key = story.key();
        let yaml = &mut story.yaml;
        write!(
            yaml,
            "tenants: [{{name: {name}}}]\napps: [{{tenant: {name}, name: app}}]\n\
             keys: [{{name: {name}-key, tenant: {name}, app: app, secret: {key}, debug: true}}]\n"
        )
        .unwrap();
        story
    }

    /// The secret of the story's key.
    pub fn key(&self) -> String {
        format!("sk-test-{:-<40}", self.name)
    }

    /// Adds lines of YAML.
    #[must_use]
    pub fn with(mut self, yaml: &str) -> Self {
        self.yaml.push_str(yaml);
        self.yaml.push('\n');
        self
    }

    /// Applies the story to a mesh.
    ///
    /// # Errors
    /// What the mesh refused.
    pub fn try_apply(&self, mesh: &Mesh) -> Result<String, String> {
        let path = mesh.dir().join(format!("{}.yaml", self.name));
        std::fs::write(&path, &self.yaml).unwrap();
        mesh.operate(&["config", "apply", "-f", path.to_str().unwrap()])
    }

    /// Applies the story to a mesh, which must take it.
    pub fn apply(&self, mesh: &Mesh) {
        if let Err(refused) = self.try_apply(mesh) {
            panic!("{refused}\n{}", self.yaml);
        }
    }
}
