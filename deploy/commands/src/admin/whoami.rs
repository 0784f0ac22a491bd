//! `portolan auth status`: the identity and the roles that central sees.

use central_api::{HeldRole, MeResponse, routes};

use crate::args::ReportArgs;
use crate::failure::CliResult;
use crate::out;

pub fn whoami(report: &ReportArgs) -> CliResult {
    report.run(async |admin| {
        let me = admin.call(routes::GET_ME).await?;
        out::report(report.json, &me, || lines(&me).into_iter().for_each(out::line))
    })
}

/// The roles with their scopes, in one line.
pub fn roles(held: &[HeldRole]) -> String {
    let roles = held.iter().map(|held| match &held.tenant {
        Some(tenant) => format!("{} of tenant {tenant}", held.role),
        None => format!("{} of the mesh", held.role),
    });
    roles.collect::<Vec<_>>().join(", ")
}

pub fn lines(me: &MeResponse) -> Vec<String> {
    let mut roles = roles(&me.roles);
    if roles.is_empty() && !me.personal_tenants.is_empty() {
        roles.push_str("none; `portolan people me` shows your personal keys");
    } else if roles.is_empty() {
        roles.push_str("none; ask an admin for a role binding");
    }
    let mut lines = vec![format!("Name         {} ({})", me.name, me.method)];
    lines.extend(
        me.display_name.iter().map(|name| format!("User         {}", settings::escape_controls(name))),
    );
    lines.extend(me.warning.iter().map(|warning| format!("Warning      {warning}")));
    lines.extend(
        (!me.groups.is_empty())
            .then(|| format!("Groups       {}", settings::escape_controls(&me.groups.join(", ")))),
    );
    lines.extend([format!("Roles        {roles}"), format!("Permissions  {}", me.permissions.join(", "))]);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_is_shown_with_its_scope() {
        let held = |role: &str, tenant: &str| HeldRole { role: role.to_owned(), tenant: tenant.parse().ok() };
        let mut me = MeResponse {
            name: "ann".to_owned(),
            display_name: None,
            warning: None,
            method: "certificate".to_owned(),
            groups: Vec::new(),
            personal_tenants: Vec::new(),
            roles: vec![held("viewer", ""), held("admin", "acme")],
            permissions: vec!["authenticated".to_owned()],
        };
        assert_eq!(
            lines(&me)[..2],
            ["Name         ann (certificate)", "Roles        viewer of the mesh, admin of tenant acme"]
        );
        me.roles.clear();
        assert_eq!(lines(&me)[1], "Roles        none; ask an admin for a role binding");
    }
}
