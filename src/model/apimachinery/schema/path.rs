//! The position of a value that is being decoded. It lives on the stack and becomes text only for an error.

use crate::bounds::truncated;

pub(super) enum Path<'a> {
    Root,
    /// A field of a struct.
    Field(&'a Path<'a>, &'a str),
    /// An entry of a map.
    Key(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// For example `spec.containers[0].resources.limits[example.com/gpu]`. Long names are cut, so that many errors below one
    /// huge key do not each copy it.
    pub(super) fn render(&self) -> String {
        let is_plain = |key: &str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));

        match self {
            Self::Root => String::new(),
            Self::Item(parent, index) => format!("{}[{index}]", parent.render()),
            Self::Key(parent, key) if !is_plain(truncated(key)) => format!("{}[{}]", parent.render(), truncated(key)),
            Self::Field(parent, name) | Self::Key(parent, name) => {
                let mut text = parent.render();
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(truncated(name));
                text
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_with_special_characters_get_brackets() {
        let list = Path::Field(&Path::Root, "list");
        let item = Path::Item(&list, 2);
        assert_eq!(Path::Key(&item, "a-b").render(), "list[2].a-b");
        assert_eq!(Path::Key(&item, "a.b/c").render(), "list[2][a.b/c]");
        assert_eq!(Path::Field(&item, "a.b").render(), "list[2].a.b");
    }
}
