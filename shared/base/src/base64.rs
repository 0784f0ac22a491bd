//! Base64 (RFC 4648). Media of many megabytes pass through here, so the engines use the CPU's vector instructions.

use std::sync::LazyLock;

use ::base64::Engine as _;
use ::base64::engine::general_purpose::{GeneralPurposeConfig as Config, NO_PAD, PAD, PAD_INDIFFERENT};

pub use ::base64::DecodeError;

cfg_select! {
    any(target_arch = "x86_64", target_arch = "aarch64") => {
        use ::base64::engine::Simd as Engine;
        const ENGINES: [fn(Config) -> Engine; 2] = [Engine::standard, Engine::url_safe];
    }
    _ => {
        use ::base64::alphabet::{STANDARD, URL_SAFE};
        use ::base64::engine::GeneralPurpose as Engine;
        const ENGINES: [fn(Config) -> Engine; 2] = [|config| Engine::new(&STANDARD, config), |config| Engine::new(&URL_SAFE, config)];
    }
}

static PADDED: LazyLock<Engine> = LazyLock::new(|| ENGINES[0](PAD));
static URL: LazyLock<Engine> = LazyLock::new(|| ENGINES[1](NO_PAD));
static LENIENT: LazyLock<[Engine; 2]> = LazyLock::new(|| ENGINES.map(|new| new(PAD_INDIFFERENT)));

/// Encodes with the standard alphabet and padding.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    PADDED.encode(bytes)
}

/// The inverse of [`encode`].
pub fn decode(text: impl AsRef<[u8]>) -> Result<Vec<u8>, DecodeError> {
    PADDED.decode(text)
}

/// Encodes with the URL-safe alphabet and no padding.
pub fn encode_url(bytes: impl AsRef<[u8]>) -> String {
    URL.encode(bytes)
}

/// The inverse of [`encode_url`].
pub fn decode_url(text: impl AsRef<[u8]>) -> Result<Vec<u8>, DecodeError> {
    URL.decode(text)
}

/// Decodes either alphabet, with or without padding, as JSON for Protocol Buffers allows. Google's clients send the URL-safe one.
pub fn decode_any(text: &str) -> Result<Vec<u8>, DecodeError> {
    let [standard, url_safe] = &*LENIENT;
    standard.decode(text).or_else(|_error| url_safe.decode(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_decode_any_reads_both_alphabets_with_and_without_padding() {
        let bytes = [0xFB, 0xFF, 0xBF, 0x00];
        assert_eq!([encode(bytes), encode_url(bytes)], ["+/+/AA==", "-_-_AA"]);
        for text in ["+/+/AA==", "+/+/AA", "-_-_AA==", "-_-_AA"] {
            assert_eq!(decode_any(text).unwrap(), bytes, "{text}");
            assert_eq!(decode(text).is_ok(), text == "+/+/AA==", "{text}");
            assert_eq!(decode_url(text).is_ok(), text == "-_-_AA", "{text}");
        }
        assert!(decode_any("data:image/png;base64,AA==").is_err());
    }
}
