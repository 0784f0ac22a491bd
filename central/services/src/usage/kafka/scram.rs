//! The client's side of SCRAM (RFC 5802) without channel binding, as Kafka uses it.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base::base64;
use ring::{digest, hmac, pbkdf2};

use super::SaslMechanism;

/// The iteration counts that are accepted. Kafka allows 4,096 to 16,384.
const ITERATIONS: RangeInclusive<u32> = 4_096..=65_536;

/// One SCRAM exchange.
pub(super) struct ScramClient {
    mechanism: SaslMechanism,
    nonce: String,
    /// The first message without its header.
    first: String,
}

impl ScramClient {
    /// `nonce` is random text without commas.
    pub(super) fn new(mechanism: SaslMechanism, user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self { mechanism, nonce: nonce.to_owned(), first: format!("n={user},r={nonce}") }
    }

    pub(super) fn first_message(&self) -> String {
        format!("n,,{}", self.first)
    }

    /// The reply to the server's first message, and the final message that the server must send. `None` if `challenge` is
    /// not valid.
    pub(super) fn final_message(&self, challenge: &[u8], password: &[u8]) -> Option<(String, String)> {
        let challenge = std::str::from_utf8(challenge).ok()?;
        let field = |name: &str| challenge.split(',').find_map(|part| part.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = base64::decode(field("s=")?.as_bytes()).ok()?;
        let iterations = field("i=")?.parse::<u32>().ok().filter(|count| ITERATIONS.contains(count))?;
        let (derivation, mac) = match self.mechanism {
            SaslMechanism::ScramSha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
            SaslMechanism::ScramSha256 | SaslMechanism::Plain => {
                (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256)
            }
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, NonZeroU32::new(iterations)?, &salt, password, &mut salted);

        let without_proof = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{without_proof}", self.first);
        let client_key = sign(&salted, "Client Key");
        let signature =
            sign(digest::digest(mac.digest_algorithm(), client_key.as_ref()).as_ref(), &transcript);
        let proof: Vec<u8> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
        let verifier = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        Some((
            format!("{without_proof},p={}", base64::encode(&proof)),
            format!("v={}", base64::encode(verifier.as_ref())),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        let client = ScramClient::new(SaslMechanism::ScramSha256, "user", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(client.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let (reply, expected) = client.final_message(CHALLENGE.as_bytes(), b"pencil").unwrap();
        assert!(reply.ends_with("hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{reply}");
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (part, wrong) in [("r=rO", "r=xO"), ("i=4096", "i=1"), ("i=4096", "i=4000000000"), ("s=", "t=")] {
            assert_eq!(
                client.final_message(CHALLENGE.replace(part, wrong).as_bytes(), b"pencil"),
                None,
                "{wrong}"
            );
        }
    }

    #[test]
    fn separators_in_a_user_name_are_escaped() {
        assert_eq!(
            ScramClient::new(SaslMechanism::ScramSha512, "a=b,c", "n").first_message(),
            "n,,n=a=3Db=2Cc,r=n"
        );
    }
}
