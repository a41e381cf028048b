//! Parses YAML with anchors and merge keys.
//!
//! It reads the events from serde-saphyr's parser directly. Through serde, `1.10` and `0755` would become numbers by
//! other rules than those of Compose or pm2, and errors would quote lines, which can contain secrets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput};

use super::source::{MAX_BYTES, MAX_DEPTH, Place};
use super::tree::{Node, Value};

pub(super) fn parse(text: &str, start: &Place) -> Result<Node> {
    let mut reader =
        Reader { events: Parser::new_from_str(text), place: start.clone(), anchors: BTreeMap::new(), size: 0 };
    let root = reader.node(0)?.unwrap_or(Node { place: start.clone(), value: Value::Null });
    while let Some(other) = reader.node(0)? {
        if !other.is_null() {
            return Err(other.place.error("the file has a second document: import one at a time"));
        }
    }
    Ok(root)
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    place: Place,
    anchors: BTreeMap<usize, Node>,
    /// The total size of the copies made for anchors and aliases so far.
    size: usize,
}

impl<'a> Reader<'a> {
    /// Reads the next value, or returns `None` at the end of the enclosing list, mapping or file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>> {
        let Some(event) = self.event()? else { return Ok(None) };
        let place = self.place.clone();
        if depth > MAX_DEPTH {
            return Err(place.too_deep());
        }
        let (value, anchor, tag) = match event {
            Event::Scalar { value: text, style, anchor_id, tag, .. } => {
                let value = match (style, &*text) {
                    (ScalarStyle::Plain { .. }, "" | "~" | "null" | "Null" | "NULL") => Value::Null,
                    (ScalarStyle::Plain { .. }, "True" | "TRUE" | "False" | "FALSE") => {
                        Value::Scalar(text.to_lowercase())
                    }
                    (ScalarStyle::Plain { .. }, _) if tag.is_none() && text.starts_with(starts_number) => {
                        Value::Numeric(text.into())
                    }
                    _ => Value::Scalar(text.into()),
                };
                (value, anchor_id, tag)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                (Value::List(items.collect::<Result<_>>()?), anchor_id, tag)
            }
            Event::MappingStart { anchor_id, tag, .. } => (self.mapping(depth + 1)?, anchor_id, tag),
            Event::Alias { anchor_id, .. } => {
                let node =
                    self.anchors.get(&anchor_id).ok_or_else(|| place.error("an alias contains itself: remove it"))?;
                charge(node, depth, &mut self.size, &place)?;
                (node.value.clone(), 0, None)
            }
            _ => return Ok(None),
        };
        if let Some(tag) = tag.filter(|tag| tag.handle() == "!") {
            return Err(place.error(format!("the tag `!{}` is not supported: remove it", tag.suffix())));
        }
        let node = Node { place, value };
        if anchor != 0 {
            charge(&node, depth, &mut self.size, &node.place)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn event(&mut self) -> Result<Option<Event<'a>>> {
        for event in &mut self.events {
            let (event, span) = event.map_err(|error| {
                self.place
                    .at_line(error.marker().line())
                    .error(format!("invalid YAML: {}: correct this line", error.info()))
            })?;
            self.place.line = span.start.line();
            match event {
                Event::StreamStart { .. }
                | Event::DocumentStart { .. }
                | Event::DocumentEnd { .. }
                | Event::Comment { .. }
                | Event::Anchor { .. } => {}
                event => return Ok(Some(event)),
            }
        }
        Ok(None)
    }

    fn mapping(&mut self, depth: usize) -> Result<Value> {
        let (mut entries, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
        while let Some(key) = self.node(depth)? {
            let value = self.node(depth)?.map_or(Value::Null, |node| node.value);
            let (name, node) = (key.scalar()?.to_owned(), Node { place: key.place.clone(), value });
            if name == "<<" {
                for other in node.items() {
                    merged.extend_from_slice(other.entries()?);
                }
            } else if keys.insert(name.clone()) {
                entries.push((name, node));
            } else {
                return Err(key.place.error(format!("the key `{name}` occurs twice: remove one")));
            }
        }
        merged.retain(|(name, _)| keys.insert(name.clone()));
        merged.extend(entries);
        Ok(Value::Map(merged))
    }
}

fn starts_number(c: char) -> bool {
    c.is_ascii_digit() || "+-.".contains(c)
}

/// Counts a copy of `node` against the size and depth limits, before the copy is made.
fn charge(node: &Node, depth: usize, size: &mut usize, place: &Place) -> Result<()> {
    *size += node.size();
    if *size > MAX_BYTES {
        return Err(place.error("anchors and aliases expand to more than 1 MiB: use fewer of them"));
    }
    if depth + node.depth() > MAX_DEPTH { Err(place.too_deep()) } else { Ok(()) }
}
