//! What a message says or a function gave: a text, or a list of parts.

use serde_json::Value;

use crate::canon::{Losses, Media, MediaKind, Members, Part, Role, Source, Unfit, numbered};
use crate::openai::chat::read::piece::{data_url, decoded};

/// The parts in the member `name`. Texts that say nothing are left out: other APIs refuse them.
pub(super) fn parts(
    item: &mut Members,
    name: &str,
    role: Role,
    losses: &mut Losses,
) -> Result<Vec<Part>, Unfit> {
    let mut parts = match item.need(name)? {
        Value::String(text) => vec![Part::text(text)],
        Value::Array(items) => {
            let read = |(path, item)| part(Members::of(path, item)?, role, losses);
            numbered(&item.path(name), items).into_iter().map(read).collect::<Result<_, _>>()?
        }
        _other => return Err(Unfit::new(item.path(name), "must be a string or a list of parts")),
    };
    let blank = |text: &str| text.is_empty() || (role != Role::User && text.trim().is_empty());
    parts.retain(|part| !matches!(part, Part::Text { text, .. } if blank(text)));
    Ok(parts)
}

fn part(mut part: Members, role: Role, losses: &mut Losses) -> Result<Part, Unfit> {
    let read = match (part.need_text("type")?.as_str(), role) {
        ("input_text" | "output_text", _) => text(&mut part, losses)?,
        ("refusal", Role::Assistant) => Part::Refusal { text: part.need_text("refusal")? },
        ("input_image", Role::User) => Part::Media(image(&mut part)?),
        ("input_file", Role::User) => Part::Media(file(&mut part)?),
        _other => {
            let mend = "must be input_text, output_text, the user's input_image or input_file, or the assistant's refusal";
            return Err(Unfit::new(part.path("type"), mend));
        }
    };
    part.finish(losses);
    Ok(read)
}

fn text(part: &mut Members, losses: &mut Losses) -> Result<Part, Unfit> {
    // SDKs add the text once more, parsed.
    part.take("parsed");
    for name in ["annotations", "logprobs"] {
        if !part.items(name)?.is_empty() {
            losses.drop(part.path(name), "");
        }
    }
    part.need_text("text").map(Part::text)
}

fn image(part: &mut Members) -> Result<Media, Unfit> {
    let place = part.path("image_url");
    let (source, media_type) = match part.text("image_url")? {
        Some(url) => match data_url(&place, &url)? {
            Some((media_type, bytes)) => (Source::Bytes(bytes.into()), Some(media_type)),
            None => (Source::Url(url), None),
        },
        None => (stored(part, &place)?, None),
    };
    let detail = part.text("detail")?.filter(|detail| detail != "auto");
    Ok(Media { kind: MediaKind::Image, source, media_type, name: None, detail, cache: false })
}

fn file(part: &mut Members) -> Result<Media, Unfit> {
    let place = part.path("file_data");
    let (source, media_type) = if let Some(data) = part.text("file_data")? {
        match data_url(&place, &data)? {
            Some((media_type, bytes)) => (Source::Bytes(bytes.into()), Some(media_type)),
            None => (Source::Bytes(decoded(&place, &data)?.into()), None),
        }
    } else if let Some(url) = part.text("file_url")? {
        (Source::Url(url), None)
    } else {
        (stored(part, &place)?, None)
    };
    let name = part.text("filename")?;
    Ok(Media { kind: MediaKind::File, source, media_type, name, detail: None, cache: false })
}

fn stored(part: &mut Members, instead_of: &str) -> Result<Source, Unfit> {
    part.text("file_id")?.map(Source::Stored).ok_or_else(|| Unfit::new(instead_of, "is missing"))
}
