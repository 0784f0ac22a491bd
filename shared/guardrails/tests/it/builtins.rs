//! Matches and false positives of the built-in detectors.

use guardrails::Action;

use crate::samples::{self, filler, pem_lines};
use crate::{builtins, counts, splits, stream_text};

#[test]
fn every_sample_is_masked_whole_in_every_context() {
    let set = builtins(Action::Mask);
    let contexts = [
        ("", ""),
        ("Use ", ", please."),
        ("It is ", "."),
        ("(", ")"),
        ("VALUE=\"", "\"\n"),
        ("**", "**"),
        ("a\n-", "\n"),
        (r"first\n", r"\nlast"),
        ("这是", "。"),
    ];
    for (value, mask) in samples::all() {
        for (before, after) in contexts {
            let text = format!("{before}{value}{after}");
            assert_eq!(set.scan(&text).text, format!("{before}{mask}{after}"), "{text}");
        }
    }
}

#[test]
fn every_sample_is_masked_however_it_is_split() {
    let set = builtins(Action::Mask);
    for (value, mask) in samples::all() {
        for pieces in splits(&format!("to {value}.")) {
            assert_eq!(stream_text(&set, &pieces).0, format!("to {mask}."), "{pieces:?}");
        }
    }
}

#[test]
fn source_code_logs_and_ids_are_left_alone() {
    let set = builtins(Action::Mask);
    let texts = [
        "2026-12-28T07:43:17.123456789+01:00 20261228074317 1798443797 1798443797123 1798443797123456",
        "Date: Mon, 28 Dec 2026 07:43:17 +1000 2026, 28.12.2026, 01-02-2026 1200",
        "41111111-1111-1111-1111-111111111111 550e8400-e29b-41d4-a716-446655440000",
        "da39a3ee5e6b4b0d3255bfef95601890afd80709 sha256:4111111111111111abcdef",
        "0.4111111111111111 run_4111111111111111 41111111111111110000 4611686018427387904",
        "v1.95.0 10.200.255.1024 192.168.100.200:8080 512 256 1024 0644 1000 1000",
        "+3.14159265358 +33.123456789 +4294967296 +1234567 +10000000000 x+14155550132",
        "react@19.0.0 @types/node@22.1.0 pkg@1.0.0-rc.dev actions/checkout@v4 image@sha256:abc",
        "git@github.com:org/repo.git icon@2x.png logo@3x.min.webp getty@tty1.service root@localhost",
        r#"x = a @ b.T; "import os\n@pytest.mark.slow"; +@app.route"#,
        "y = x@w.weight + q@k.transpose(1, 2) + h@self.fc.bias + a@b.sum(0) + self.x@w.data",
        "postgres://user:password@localhost redis://:$REDIS_AUTH@cache amqp://guest:guest@mq http://localhost:8080/@me",
        "task-management-system-for-large-teams sk-your-api-key-goes-here sk-YOUR_API_KEY_GOES_HERE",
        "4111111111111112 1111111111111117 DE88370400440532013000 DE8937040044053201300 XX89370400440532013000",
    ];
    for text in texts {
        assert_eq!(set.scan(text).text, text);
    }
    let placeholder = format!("ghp_{}", "x".repeat(36));
    assert_eq!(set.scan(&placeholder).text, placeholder);
}

#[test]
fn a_secret_that_is_known_by_its_context_is_masked_without_that() {
    let set = builtins(Action::Mask);
    for (template, secret) in [
        ("aws_secret_access_key = $\n", filler(40)),
        (r#"{"SecretAccessKey": "$"}"#, filler(40)),
        (r#"{\"SessionToken\": \"$\"}"#, filler(120)),
        ("AccountName=a;AccountKey=$;", filler(86) + "=="),
        ("postgres://app:$@localhost/shop", filler(10)),
        ("redis://:$@10.0.0.1:6379", "p%40ss!w0rd".to_owned()),
    ] {
        for pieces in splits(&template.replace('$', &secret)) {
            assert_eq!(stream_text(&set, &pieces).0, template.replace('$', "[SECRET]"), "{pieces:?}");
        }
    }
}

#[test]
fn a_value_is_cut_before_what_follows_it() {
    let set = builtins(Action::Mask);
    let cases = [
        ("4111 1111 1111 1111 123", "[CARD] 123"),
        ("4111 1111 1111 1111 5555 5555 5555 4444", "[CARD] [CARD]"),
        ("BE68 5390 0754 7034 and then 12 more", "[IBAN] and then 12 more"),
        ("+1 415 555 0132 2026", "[PHONE] 2026"),
        ("a@example.com,b@example.org", "[EMAIL],[EMAIL]"),
        ("users/ann@example.com.json", "users/[EMAIL].json"),
    ];
    for (text, masked) in cases {
        assert_eq!(set.scan(text).text, masked);
    }
}

#[test]
fn a_private_key_is_masked_however_its_lines_are_joined() {
    let set = builtins(Action::Mask);
    let labels = ["PRIVATE KEY", "EC PRIVATE KEY", "OPENSSH PRIVATE KEY", "ENCRYPTED PRIVATE KEY"];
    for label in labels {
        for separator in ["\n", "\r\n", r"\n", "", " ", "\n    ", "\\n\" +\n  \"", "\n    12\t", "\n+", "\n-"]
        {
            let text = format!("key: {} end", pem_lines(label, 3).join(separator));
            assert_eq!(set.scan(&text).text, "key: [SECRET] end", "{text}");
        }
    }
}

#[test]
fn a_private_key_is_masked_with_fields_without_its_end_and_at_the_largest_size() {
    let set = builtins(Action::Mask);
    let mut encrypted = pem_lines("RSA PRIVATE KEY", 3);
    encrypted.insert(1, "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,3F17F5316E2BAC89\n".to_owned());
    let mut armored = pem_lines("PGP PRIVATE KEY BLOCK", 3);
    armored.insert(5, "=q7Zk".to_owned());
    armored.insert(1, "Comment: made up\n".to_owned());
    for key in [encrypted.join("\n"), armored.join("\n"), samples::private_key(196)] {
        assert_eq!(set.scan(&key).text, "[SECRET]");
    }
    let cut_off = format!("{}\nThat is the start.", pem_lines("PRIVATE KEY", 3)[..3].join("\n"));
    assert_eq!(set.scan(&cut_off).text, "[SECRET]\nThat is the start.");
}

#[test]
fn certificates_and_lone_headers_are_not_secrets() {
    let set = builtins(Action::Mask);
    let header = format!("if text.starts_with(\"{}\") {{ parse(text) }}", pem_lines("PRIVATE KEY", 0)[0]);
    for text in
        [pem_lines("CERTIFICATE", 3).join("\n"), pem_lines("PUBLIC KEY", 3).join("\n"), header, filler(200)]
    {
        assert_eq!(set.scan(&text).text, text);
    }
}

#[test]
fn findings_count_by_rule_and_hold_no_text() {
    let text = "a@example.com, 4111111111111111 and b@example.com";
    let scanned = builtins(Action::Observe).scan(text);
    assert_eq!(scanned.text, text);
    assert_eq!(counts(&scanned.findings), [("email", 2), ("card", 1)]);
    let mut merged = scanned.findings.clone();
    merged.merge(&scanned.findings);
    assert_eq!(counts(&merged), [("email", 4), ("card", 2)]);
    assert!(!format!("{merged:?}").contains("example"));
}
