//! Reads PEM files as Go does. Text between blocks, headers inside a block and blocks of other kinds are ignored.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// Returns the label and the content of each block. The content is `None` if the block is incomplete or not base64.
pub fn blocks(file: &[u8]) -> Vec<(String, Option<Vec<u8>>)> {
    let text = String::from_utf8_lossy(file);
    let block = |block: &str| {
        let (label, rest) = block.split_once("-----")?;
        let content = rest.split_once(&format!("-----END {label}-----")).and_then(|(body, _)| {
            let lines = body.lines().filter(|line| !line.contains(':'));
            BASE64_STANDARD.decode(lines.flat_map(str::split_whitespace).collect::<String>()).ok()
        });
        Some((label.to_owned(), content))
    };
    // A block must start its line, so that one can be commented out.
    format!("\n{text}").split("\n-----BEGIN ").skip(1).filter_map(block).collect()
}
