use base::{KeyHash, Only, Since};
use serde::Deserialize;

use super::*;
use crate::{call, control, health, idempotency, refusal, regions, stored};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Released {
    id: u32,
    name: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Grown {
    id: u32,
    name: String,
    #[serde(default, with = "Since::<2>")]
    expires: Option<u64>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Message {
    Old(u32),
    New(#[serde(with = "Only::<2>")] u32),
}

fn released() -> Released {
    Released { id: 7, name: "a".into() }
}

fn grown(expires: Option<u64>) -> Grown {
    Grown { id: 7, name: "a".into(), expires }
}

#[test]
fn a_new_field_at_its_default_leaves_the_released_bytes() {
    let bytes = encode(&vec![released(), released()]).unwrap();
    assert_eq!(encode(&vec![grown(None), grown(None)]).unwrap(), bytes);
    assert_eq!(decode::<Vec<Grown>>(&bytes).unwrap(), [grown(None), grown(None)]);
    assert_eq!(required_level(&grown(None)), Ok(1));
}

#[test]
fn one_new_value_raises_the_level_of_the_whole_payload() {
    let list = vec![grown(None), grown(Some(9))];
    let bytes = encode(&list).unwrap();
    assert_eq!(bytes, [0xFF, 2, 2, 7, 1, b'a', 0, 7, 1, b'a', 1, 9]);
    assert_eq!(decode::<Vec<Grown>>(&bytes).unwrap(), list);
    assert_eq!(required_level(&list), Ok(2));
}

#[test]
fn an_append_starts_at_the_given_level_and_a_failed_one_leaves_nothing() {
    let mut buffer = vec![42];
    append(&mut buffer, &grown(None), 2..=2).unwrap();
    assert!(append(&mut buffer, &Message::New(1), 1..=1).is_err());
    append(&mut buffer, &grown(Some(9)), 1..=3).unwrap();
    assert_eq!(buffer, [42, 0xFF, 2, 7, 1, b'a', 0, 0xFF, 2, 7, 1, b'a', 1, 9]);
    assert_eq!(decode(&buffer[1..7]), Ok(grown(None)));
}

#[test]
fn a_ceiling_leaves_out_new_fields_and_refuses_new_variants() {
    assert_eq!(encode_at(&grown(Some(9)), 1), encode(&released()));
    assert_eq!(encode_at(&Message::Old(1), 1).unwrap(), [0, 1]);
    assert_eq!(encode_at(&Message::New(1), 1), Err(CodecError::Level { required: 2, allowed: 1 }));
    assert_eq!(decode(&encode_at(&Message::New(1), 2).unwrap()), Ok(Message::New(1)));
}

#[test]
fn a_payload_above_the_readers_level_is_refused() {
    let bytes = encode(&grown(Some(9))).unwrap();
    assert_eq!(decode_at::<Grown>(&bytes, 1), Err(CodecError::Level { required: 2, allowed: 1 }));
    assert_eq!(decode::<Grown>(&[0xFF, 200, 0]), Err(CodecError::Level { required: 200, allowed: LEVEL }));
}

#[test]
fn a_new_variant_without_its_prefix_and_a_prefix_of_level_one_are_malformed() {
    assert!(matches!(decode::<Message>(&[1, 1]), Err(CodecError::Decode(_))));
    assert!(matches!(decode::<Message>(&[0xFF, 1, 0, 1]), Err(CodecError::Decode(_))));
}

#[test]
fn a_root_that_begins_with_raw_bytes_is_not_taken_for_a_prefix() {
    let mut digest = [2; 32];
    digest[0] = 0xFF;
    let request = stored::StoredRequest {
        api_key: KeyHash::of_digest(&digest),
        operation: stored::StoredOperation::Files,
    };
    let bytes = encode(&request).unwrap();
    assert_eq!(bytes[..2], [0xFF, 2]);
    assert_eq!(decode(&bytes), Ok(request));
}

#[test]
fn every_other_root_of_a_mesh_message_can_carry_a_level() {
    macro_rules! check {
        ($($root:ty),* $(,)?) => { $(assert!(can_carry_level::<$root>(), stringify!($root));)* };
    }
    check!(
        control::StreamPurpose,
        control::ToCentral,
        control::ToEdge,
        Vec<control::MissingTokenizer>,
        call::CallHead,
        call::ReplyHead,
        call::CallFailure,
        call::CallTail,
        Vec<call::AttemptNote>,
        Result<(), call::CallFailure>,
        idempotency::ClaimRequest,
        Option<refusal::RefusalRecord>,
        regions::LoadDatagram,
        health::HealthReport,
        base::RequestId,
    );
    assert!(!can_carry_level::<stored::StoredRequest>());
}

#[test]
fn a_lying_length_is_refused_without_allocating() {
    let claims_four_gib = [253, 0, 0, 0, 0, 1, 0, 0, 0];
    assert!(matches!(decode::<Vec<u8>>(&claims_four_gib), Err(CodecError::Decode(_))));
}

#[test]
fn each_decoder_bounds_a_claimed_length_by_its_own_limit() {
    // A string that is only a length. Within the limit, the decoder allocates and then finds no bytes.
    let is_past_limit = |decode: fn(&[u8]) -> Result<String, CodecError>, length: usize| {
        let refused = decode(&encode(&length).unwrap()).unwrap_err();
        refused == CodecError::Decode(DecodeError::LimitExceeded.to_string())
    };
    let small = MAX_INTEGER_WIDTH * 4_096;
    assert!(!is_past_limit(decode_small, small - size_of::<u64>()));
    assert!(is_past_limit(decode_small, small));
    assert!(!is_past_limit(decode, small));
    assert!(is_past_limit(decode, MAX_INTEGER_WIDTH * MAX_MESSAGE));
    assert!(!is_past_limit(decode_state, MAX_INTEGER_WIDTH * MAX_MESSAGE));
    assert!(is_past_limit(decode_state, MAX_INTEGER_WIDTH * MAX_STATE));
}

#[test]
fn trailing_bytes_are_refused() {
    let mut bytes = encode(&7u32).unwrap();
    bytes.push(0);
    assert_eq!(decode::<u32>(&bytes), Err(CodecError::Trailing(1)));
}

#[test]
fn a_message_of_small_wide_integers_decodes() {
    let numbers = vec![0_u128; MAX_MESSAGE / 16 + 1];
    assert_eq!(decode::<Vec<u128>>(&encode(&numbers).unwrap()).map(|read| read.len()), Ok(numbers.len()));
}

#[test]
fn the_decoded_size_is_what_the_decoder_counts() {
    type Mixed = (u128, Option<u32>, String, Vec<u16>, Result<bool, ()>, [u8; 2]);
    let value: Mixed = (1, Some(2), "abc".to_owned(), vec![3, 4], Ok(true), [5, 6]);
    let bytes = encode(&value).unwrap();
    assert_eq!(decoded_size(&value), 51);
    assert!(decode_body::<Mixed>(&bytes, FIRST_LEVEL, 51).is_ok());
    assert!(decode_body::<Mixed>(&bytes, FIRST_LEVEL, 50).is_err());
}

#[test]
fn a_shared_map_without_values_has_the_bytes_of_a_btree_set() {
    let shared: base::SharedMap<u32, ()> = (0..300).map(|key| (key, ())).collect();
    let bytes = encode(&(0..300).collect::<std::collections::BTreeSet<u32>>()).unwrap();
    assert_eq!(encode(&shared).unwrap(), bytes);
    assert_eq!(decode(&bytes), Ok(shared));
}

#[test]
fn a_shared_map_has_the_bytes_of_a_btree_map() {
    let entries = || (0..300_u32).map(|key| (key, key.to_string()));
    let shared: base::SharedMap<_, _> = entries().collect();
    let bytes = encode(&entries().collect::<std::collections::BTreeMap<_, _>>()).unwrap();
    assert_eq!(encode(&shared).unwrap(), bytes);
    assert_eq!(decode(&bytes), Ok(shared));
}
