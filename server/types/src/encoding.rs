//! Decodes text files in the encodings that editors commonly use.

/// Decodes a file that is in UTF-8, or in UTF-16 with a byte-order mark, as some editors and shells write it.
pub fn decoded(bytes: Vec<u8>) -> Result<String, String> {
    let sixteen = |unit: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes[2..].as_chunks::<2>();
        let units: Vec<u16> = units.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty()).ok_or_else(|| "it is not valid UTF-16".to_owned())
    };
    match &bytes[..] {
        [0xff, 0xfe, ..] => return sixteen(u16::from_le_bytes),
        [0xfe, 0xff, ..] => return sixteen(u16::from_be_bytes),
        _ if bytes.contains(&0) => {
            return Err("it has zero bytes, as UTF-16 without a byte-order mark would; save it as UTF-8".into());
        }
        _ => {}
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        format!("line {} is not UTF-8; save it as UTF-8", line + 1)
    })?;
    Ok(match text.strip_prefix('\u{feff}') {
        Some(rest) => rest.to_owned(),
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sixteen(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn every_usual_encoding_gives_the_same_text() {
        let text = "name = \"Grüße\"\r\n";
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            sixteen(text, u16::to_le_bytes),
            sixteen(text, u16::to_be_bytes),
        ] {
            assert_eq!(decoded(bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        assert_eq!(decoded(b"a\nb\xfc\n".to_vec()), Err("line 2 is not UTF-8; save it as UTF-8".to_owned()));
        assert!(decoded(b"a\0b\0".to_vec()).is_err_and(|why| why.contains("save it as UTF-8")));
    }
}
