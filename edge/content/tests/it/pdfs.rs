//! The text of PDFs, wherever a body has one. `tests/pdf/make.py` writes the files of real producers.

use base::base64;
use content::pdf::{TOO_LARGE, read_base64};
use content::{BLOCKED_NOTICE, BodyKind, ContentError, Listing, RuleScanner, ScanOptions, replace_texts};
use dialect::{ClientApi, ClientFormat};
use guardrails::Action::{Block, Mask};
use lopdf::{Object, Stream, dictionary};
use wire::catalog::Operation;

use crate::samples::builtins;
use crate::{MAIL, REQUEST, bytes, filter};

const HELVETICA: &str = "/Subtype/Type1/BaseFont/Helvetica";
const FILE: &str = r#"{"type":"file","file":{"file_data":"data:application/pdf;base64,$"}}"#;

#[test]
fn the_words_of_real_producers_are_whole_and_apart() {
    let files: [&[u8]; 5] = [
        include_bytes!("../pdf/reportlab.pdf"),
        include_bytes!("../pdf/fpdf2.pdf"),
        include_bytes!("../pdf/matplotlib.pdf"),
        include_bytes!("../pdf/typst.pdf"),
        include_bytes!("../pdf/owner-password.pdf"),
    ];
    for (index, file) in files.into_iter().enumerate() {
        let text = text(file).unwrap();
        assert!(text.contains("Project bluebird: write to the office of ada@example.com"), "{index}: {text}");
    }
    let text = text(files[0]).unwrap();
    for place in ["in a form", "in a note", "in a field", "in the title", "mailto:in@link.example"] {
        assert!(text.contains(place), "{place}: {text}");
    }
}

#[test]
fn positions_decide_where_a_word_ends() {
    let even = format!("{HELVETICA}/FirstChar 97/Widths[{}]", "500 ".repeat(26));
    for (font, shown, word) in [
        (HELVETICA, "[(a)-300(blue)20(bi)-15(rd)-300(c)] TJ", "bluebird"),
        ("/Subtype/Type1", "(a blue) Tj ET BT /F 10 Tf 27.2 0 Td (bird c) Tj", "bluebird"),
        (HELVETICA, "3 Tc (ab) Tj 0 Tc 14.1 0 Td (luebird) Tj", "bluebird"),
        (HELVETICA, "(a) Tj 8 0 Td (bluebird) Tj", "bluebird"),
        (HELVETICA, "12 TL (a blue-) Tj (bird) '", "bluebird"),
        (HELVETICA, "12 TL (T-) Tj (123) '", "T-123"),
        (HELVETICA, "3 Tc [(blue)9(bird)] TJ", "bluebird"),
        (&even, "(a) Tj 8 0 Td (blue) Tj 20 0 Td (bird) Tj 23 0 Td (c) Tj", "bluebird"),
        ("/Subtype/Type1/Encoding<</Differences[1/f_f/uni0069/g7]>>", "(o\\001\\002ce \\003) Tj", "office"),
    ] {
        let text = text(&pdf(font, shown)).unwrap();
        assert!(text.split_whitespace().any(|one| one == word), "{shown}: {text}");
    }
}

#[test]
fn a_pdf_is_blocked_in_every_place_under_any_type_and_passes_unchanged_if_clean() {
    let chat = |part: &str| (REQUEST, format!(r#"{{"messages":[{{"role":"user","content":[{part}]}}]}}"#));
    let source =
        r#"{"type":"document","source":{"type":"base64","media_type":"application/pdf","data":"$"}}"#;
    let inline = r#"{"inlineData":{"mimeType":"application/pdf","data":"$"}}"#;
    let mcp = r#"{"id":1,"result":{"contents":[{"uri":"a:b","blob":"$"}]}}"#;
    let mut bodies = vec![
        chat(r#"{"type":"input_file","file_data":"$"}"#),
        chat(r#"{"type":"document_url","document_url":"data:application/pdf;base64,$"}"#),
        chat(r#"{"type":"image_url","image_url":{"url":"data:image/png;base64,$"}}"#),
        chat(r#"{"inline_data":{"data":"$"}}"#),
        chat(&format!(r#"{{"type":"tool_result","tool_use_id":"a","content":[{source}]}}"#)),
        chat(&format!(r#"{{"functionResponse":{{"name":"f","response":{{}},"parts":[{inline}]}}}}"#)),
        (REQUEST, r#"{"prompt":{"id":"p","variables":{"a":{"type":"input_file","file_data":"$"}}}}"#.into()),
        (BodyKind::Response(Operation::Mcp), mcp.into()),
    ];
    for media_type in ["application/pdf", "text/plain", "image/png", "application/octet-stream", ""] {
        bodies.extend([FILE, source, inline].map(|part| chat(&part.replace("application/pdf", media_type))));
    }
    for (kind, body) in bodies {
        let with = |text: &str| bytes(body.replace('$', &base64::encode_url(saying(text))));
        let scan = |action, text| RuleScanner::new(vec![builtins(action)]).scan_body(kind, &with(text));
        assert_eq!(scan(Block, MAIL), Err(ContentError::Blocked), "{body}");
        assert_eq!(scan(Mask, MAIL), Err(ContentError::Unmaskable), "{body}");
        assert_eq!(scan(Mask, "clean"), Ok(None), "{body}");
        let texts = Listing::of(kind, &with(MAIL)).unwrap().texts;
        let changed: Vec<_> = texts.iter().map(|one| one.text.replace(MAIL, "x")).collect();
        assert_eq!(
            replace_texts(kind, &with(MAIL), &texts, &changed),
            Err(ContentError::Unmaskable),
            "{body}"
        );
    }
}

#[test]
fn a_pdf_in_a_stream_is_read() {
    let format = ClientFormat { api: ClientApi::Gemini, ..ClientFormat::default() };
    for (text, expected) in [(MAIL, Err(ContentError::Blocked)), ("clean", Ok(()))] {
        let data = base64::encode(saying(text));
        let part = format!(r#"{{"inlineData":{{"mimeType":"application/pdf","data":"{data}"}}}}"#);
        let event = format!("data: {{\"candidates\":[{{\"content\":{{\"parts\":[{part}]}}}}]}}\n\n");
        assert_eq!(filter(format, &[builtins(Block)], &[bytes(event)]).result, expected);
    }
}

#[test]
fn a_blocked_pdf_in_the_history_becomes_one_with_a_notice() {
    let part = FILE.replace('$', &base64::encode(saying(MAIL)));
    let body =
        format!(r#"{{"messages":[{{"role":"user","content":[{part}]}},{{"role":"user","content":"a"}}]}}"#);
    let options = ScanOptions { replacing_history: vec![0], ..ScanOptions::default() };
    let replaced =
        RuleScanner::new(vec![builtins(Block)]).with_options(options).scan_body(REQUEST, &bytes(body));
    assert_eq!(Listing::of(REQUEST, &replaced.unwrap().unwrap()).unwrap().texts[0].text, BLOCKED_NOTICE);
}

#[test]
fn a_document_that_cannot_be_read_is_refused_with_the_reason() {
    let mut bomb = lopdf::Document::load_mem(&saying("a")).unwrap();
    let mut spaces = Stream::new(dictionary! {}, vec![b' '; 5 << 20]);
    spaces.compress().unwrap();
    bomb.objects.insert((4, 0), Object::Stream(spaces));
    let mut compressed = Vec::new();
    bomb.save_to(&mut compressed).unwrap();
    let edited =
        |from: &str, to: &str| String::from_utf8(saying("a")).unwrap().replace(from, to).into_bytes();
    for (file, reason) in [
        (include_bytes!("../pdf/user-password.pdf").to_vec(), "password"),
        (b"%PDF-1.4".to_vec(), "damaged"),
        (edited("Contents 4", "Contents 9"), "damaged"),
        (pdf(HELVETICA, "} (hidden) Tj"), "damaged"),
        (pdf("/Subtype/Type0/Encoding/Identity-H", "<0045004F00580048> Tj"), "font"),
        (compressed, "too large"),
        (b"PK\x03\x04\x14\0word/document.xml".to_vec(), "format"),
        (b"\xFF\xFEa\0".to_vec(), "format"),
    ] {
        let body = bytes(format!(r#"{{"input":[{}]}}"#, FILE.replace('$', &base64::encode(file))));
        let error = RuleScanner::new(vec![builtins(Block)]).scan_body(REQUEST, &body).unwrap_err();
        assert!(error.to_string().contains(reason), "{reason}: {error}");
    }
    assert_eq!(read_base64(&base64::encode(saying("a")), &|| false).err(), Some(TOO_LARGE));
}

#[test]
fn a_page_without_text_or_with_a_picture_counts_as_unread() {
    let picture = "(a) Tj BI /W 1 /H 1 /BPC 8 /CS /G ID x EI";
    for (shown, unread) in [("(a) Tj", 0), ("0 0 m 9 9 l S", 1), (picture, 1)] {
        let part = FILE.replace('$', &base64::encode(pdf(HELVETICA, shown)));
        let mut scanner = RuleScanner::new(vec![builtins(Block)]);
        let scanned = scanner.scan_body(REQUEST, &bytes(format!(r#"{{"input":[{part}]}}"#)));
        assert_eq!((scanned, scanner.unread_parts()), (Ok(None), unread), "{shown}");
    }
}

#[test]
fn a_mutated_pdf_gives_bounded_text_or_an_error() {
    let map = "1 beginbfchar <01> <0061> endbfchar 2 beginbfrange <02> <05> <0062> <06> <07> [<0066> <0067>] endbfrange";
    let font = "/Subtype/Type0/Encoding/Identity-H/ToUnicode 4 0 R/DescendantFonts[<</W[1[500]2 7 400]>>]";
    let samples = [pdf(font, &format!("{map} [<00010003>-300<0007>] TJ")), saying(MAIL)];
    assert_eq!(text(&samples[0]).unwrap(), "ac g");
    fuzzing::check(&samples, |file| assert!(text(file).unwrap_or_default().len() <= 1_024 * file.len()));
}

fn text(file: &[u8]) -> Result<String, ContentError> {
    read_base64(&base64::encode(file), &|| true).map(|read| read.text.clone())
}

fn saying(text: &str) -> Vec<u8> {
    pdf(HELVETICA, &format!("({text}) Tj"))
}

/// One page, on which `shown` follows the choice of a font with these entries.
fn pdf(font: &str, shown: &str) -> Vec<u8> {
    let content = format!("BT /F 10 Tf {shown} ET");
    let file = format!(
        "%PDF-1.4\n1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj
2 0 obj<</Type/Pages/Kids[3 0 R]/Count 1/Resources<</Font<</F<</Type/Font{font}>>>>>>>>endobj
3 0 obj<</Type/Page/Parent 2 0 R/Contents 4 0 R>>endobj
4 0 obj<</Length {}>>stream\n{content}\nendstream endobj\ntrailer<</Root 1 0 R>>\n%%EOF\n",
        content.len()
    );
    file.into_bytes()
}
