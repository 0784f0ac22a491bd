//! Made-up values that the built-in detectors find. Secrets are assembled here so that scanners do not flag the source.

pub(crate) const EMAILS: [&str; 12] = [
    "al@shop.technology",
    "al@acme.internal",
    "ann.lee@acme.headoffice",
    "siobhan.o'brien@example.com",
    "alice@example.com",
    "Bob.Smith+news@mail.example.co.uk",
    "a_b%c-d@my-host.example.org",
    "josé.müller@bücher.example",
    "rene\u{301}e.jose\u{301}@mu\u{308}nchen.example",
    "иван@пример.рф",
    "12345@163.example",
    "x@example.xn--p1ai",
];

pub(crate) const PHONES: [&str; 17] = [
    "+1-415-555-0132x12",
    "(415)555-0132x4711",
    "001-415-555-0132",
    "+14155550132",
    "+1 (415) 555-0132",
    "+1.415.555.0132",
    "+44 20 7946 0958",
    "+44 (0)20 7946 0958",
    "+33 6 39 98 12 34",
    "+49 30 23125456",
    "+1\u{202F}415\u{2011}555\u{2011}0132",
    "(415) 555-0132",
    "415-555-0132",
    "1-800-555-0199",
    "415.555.0132",
    "020 7946 0958",
    "(02) 5550 1234",
];

/// Numbers that card networks and payment processors publish for tests.
pub(crate) const CARDS: [&str; 10] = [
    "4111111111111111",
    "4111 1111 1111 1111",
    "5555-5555-5555-4444",
    "2223003122003222",
    "378282246310005",
    "3782 822463 10005",
    "6011111111111117",
    "3566002020360505",
    "30569309025904",
    "6205500000000000004",
];

pub(crate) const IBANS: [&str; 8] = [
    "DE89370400440532013000",
    "DE89 3704 0044 0532 0130 00",
    "de89 3704 0044 0532 0130 00",
    "GB82 WEST 1234 5698 7654 32",
    "FR14 2004 1010 0505 0001 3M02 606",
    "NO9386011117947",
    "BE68-5390-0754-7034",
    "MT84MALT011000012345MTLCAST001S",
];

const MIXED: &str = "q7Zk2Lm9Xw4Rb8Tn3Vc6Hy1Jd5Fg0Ps";
const UPPER: &str = "Q7ZK2LM4XW5RB6TN3";
const HEX: &str = "3f9a1c7e5b2d8046e";

pub(crate) fn filler(len: usize) -> String {
    repeated(MIXED, len)
}

pub(crate) fn tokens() -> Vec<String> {
    let mixed = [
        ("sk-", 48),
        ("sk-proj-", 156),
        ("sk-ant-api03-", 95),
        ("hf_", 34),
        ("gsk_", 52),
        ("xai-", 80),
        ("pplx-", 48),
        ("nvapi-", 64),
        ("r8_", 37),
        ("AIza", 35),
        ("ya29.", 120),
        ("GOCSPX-", 28),
        ("ghp_", 36),
        ("github_pat_", 82),
        ("glpat-", 20),
        ("npm_", 36),
        ("pypi-AgE", 150),
        ("xoxb-1", 50),
        ("hooks.slack.com/services/T0123ABCD/B0123ABCD/", 24),
        ("sk_live_", 24),
        ("whsec_", 32),
        ("hvs.", 90),
    ];
    let hex = [
        ("sk-portolan-", 72),
        ("sk-portolan-", 32),
        ("portolan-admin-", 72),
        ("portolan-replica-", 64),
        ("portolan-join-", 120),
        ("dop_v1_", 64),
        ("shpat_", 32),
    ];
    let upper = [("AKIA", 16), ("AGE-SECRET-KEY-1", 58)];
    let of = |formats: &[(&str, usize)], alphabet| -> Vec<_> {
        formats.iter().map(|(prefix, len)| format!("{prefix}{}", repeated(alphabet, *len))).collect()
    };
    let dotted = vec![
        format!("SG.{}.{}", filler(22), filler(43)),
        format!("eyJ{}.eyJ{}.{}", filler(33), filler(90), filler(43)),
    ];
    [of(&mixed, MIXED), of(&hex, HEX), of(&upper, UPPER), dotted].concat()
}

/// The lines of a PEM block with this many full lines of base64.
pub(crate) fn pem_lines(label: &str, full_lines: usize) -> Vec<String> {
    let body = vec![format!("{}+/{}", filler(31), filler(31)); full_lines];
    [
        vec![format!("-----BEGIN {label}-----")],
        body,
        vec!["Zk2L9w==".to_owned(), format!("-----END {label}-----")],
    ]
    .concat()
}

pub(crate) fn private_key(full_lines: usize) -> String {
    pem_lines("RSA PRIVATE KEY", full_lines).join("\n")
}

/// Every sample with its replacement.
pub(crate) fn all() -> Vec<(String, &'static str)> {
    let fixed = [(&EMAILS[..], "[EMAIL]"), (&PHONES, "[PHONE]"), (&CARDS, "[CARD]"), (&IBANS, "[IBAN]")];
    let fixed = fixed
        .into_iter()
        .flat_map(|(values, mask)| values.iter().map(move |value| (value.to_string(), mask)));
    fixed.chain(tokens().into_iter().chain([private_key(2)]).map(|secret| (secret, "[SECRET]"))).collect()
}

fn repeated(alphabet: &str, len: usize) -> String {
    alphabet.chars().cycle().take(len).collect()
}
