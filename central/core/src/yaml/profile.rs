//! Parsing of the fields that describe an upstream's behaviour, which providers and models share.

use std::sync::Arc;

use base::Since;
use settings::FieldReader;
use wire::catalog::UpstreamProfile;

use super::{apis, errors, response, traits};

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<Since<2, Arc<UpstreamProfile>>> {
    let (traits, apis) = (traits::read(fields), apis::read(fields));
    let (errors, response) = (errors::read(fields), response::read(fields));
    let profile = UpstreamProfile { traits: traits?, apis: apis?, errors: errors?, response: response? };
    Some(Since(Arc::new(profile)))
}
