//! Fuzzes the parser of client certificates.

use std::time::Duration;

use edge_front::ingress::ClientCertificate;
use mesh::pki;
use rustls_pki_types::CertificateDer;

#[test]
fn a_mutated_client_certificate_claims_a_bounded_number_of_keys() {
    let host = runtime::Host::real();
    let validity = Duration::from_secs(60);
    let authority = pki::create_listener_authority(&host, &"test".parse().unwrap(), validity).unwrap();
    let names: Vec<String> = (0..20).map(|number| format!("client-{number}.example")).collect();
    let issued = pki::issue_listener(&host, &authority, &names, validity).unwrap();
    let sample = pki::first_certificate(&issued.certificate).unwrap().to_vec();
    let claimed =
        |der: &[u8]| ClientCertificate::parse(&[CertificateDer::from(der)]).map(|one| one.keys.len());
    assert_eq!(claimed(&sample), Some(16));
    fuzzing::check(&[sample], |der| assert!(claimed(der).is_none_or(|keys| keys <= 16)));
}
