//! Rewrites links to a pod so that they go through the API server's proxy.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/proxy/transport.go`.

use bytes::Bytes;

/// HTML attributes that hold a URL.
const ATTRIBUTES: [&str; 8] = ["href", "src", "action", "background", "cite", "formaction", "longdesc", "data"];

pub(super) struct LinkRewriter<'a> {
    /// This proxy's path, up to `proxy`.
    pub prefix: &'a str,
    /// The pod's host and port.
    pub host: &'a str,
}

/// The prefix can be many times as long as a link, so the limit on a page does not bound the result.
const MAX_REWRITTEN_BYTES: usize = 16 << 20;

impl LinkRewriter<'_> {
    /// Rewrites one URL. Relative URLs and URLs of other hosts are unchanged.
    pub(super) fn rewrite_url(&self, link: &str) -> String {
        let path = match link.split_once("://") {
            Some((_, rest)) => match rest.strip_prefix(self.host) {
                Some(path) if path.is_empty() || path.starts_with('/') => path,
                _ => return link.to_owned(),
            },
            None if link.starts_with('/') && !link.starts_with("//") => link,
            None => return link.to_owned(),
        };
        if path.starts_with(self.prefix) { path.to_owned() } else { format!("{}{path}", self.prefix) }
    }

    /// Rewrites the links of a page and preserves every other byte. Links beyond [`MAX_REWRITTEN_BYTES`] stay as they are.
    pub(super) fn rewrite_html(&self, page: &Bytes) -> Bytes {
        let Ok(text) = std::str::from_utf8(page) else { return page.clone() };
        let mut out = String::with_capacity(text.len() + text.len() / 8);
        let mut rest = text;
        while let Some(tag) = rest.find('<') {
            let end = tag + tag_end(&rest[tag..]);
            out.push_str(&rest[..tag]);
            self.rewrite_tag(&rest[tag..end], &mut out);
            rest = &rest[end..];
        }
        out.push_str(rest);
        out.into()
    }

    fn rewrite_tag(&self, tag: &str, out: &mut String) {
        let mut rest = tag;
        while let Some(at) = rest.find('=')
            && out.len() < MAX_REWRITTEN_BYTES
        {
            let (before, value) = rest.split_at(at + 1);
            out.push_str(before);
            rest = value;

            let name =
                before[..at].trim_end().rsplit(|c: char| c.is_whitespace() || c == '/').next().unwrap_or_default();
            let gap = value.len() - value.trim_start().len();
            let quote = value[gap..].chars().next().filter(|c| matches!(c, '"' | '\''));
            let Some(quote) = quote else { continue };
            let begin = gap + 1;
            let Some(length) = value[begin..].find(quote) else { continue };
            let link = &value[begin..begin + length];

            out.push_str(&value[..begin]);
            match ATTRIBUTES.iter().any(|known| name.eq_ignore_ascii_case(known)) {
                true => out.push_str(&self.rewrite_url(link)),
                false => out.push_str(link),
            }
            rest = &value[begin + length..];
        }

        out.push_str(rest);
    }
}

/// Returns the offset after the first `>` outside quotes.
fn tag_end(text: &str) -> usize {
    let mut quote = None;
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (None, '>') => return at + 1,
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINKS: LinkRewriter<'_> = LinkRewriter { prefix: "/api/v1/namespaces/n/pods/p/proxy", host: "10.244.1.2:80" };

    #[test]
    fn links_to_the_pod_lead_through_the_proxy() {
        for (link, rewritten) in [
            ("/a", "/api/v1/namespaces/n/pods/p/proxy/a"),
            ("http://10.244.1.2:80/a?b", "/api/v1/namespaces/n/pods/p/proxy/a?b"),
            ("/api/v1/namespaces/n/pods/p/proxy/a", "/api/v1/namespaces/n/pods/p/proxy/a"),
            ("a/b", "a/b"),
            ("//cdn.example/a", "//cdn.example/a"),
            ("https://example.org/a", "https://example.org/a"),
            ("http://10.244.1.2:8080/a", "http://10.244.1.2:8080/a"),
        ] {
            assert_eq!(LINKS.rewrite_url(link), rewritten);
        }
    }

    #[test]
    fn only_the_links_of_a_page_change() {
        let page =
            "<!doctype html><A class=x HREF = '/a' title=\"a>/b\">/c = \"/d\"</A><img src=\"/e\"/><p>1 < 2 = \"/f\"";
        let base = LINKS.prefix;
        let changed = format!(
            "<!doctype html><A class=x HREF = '{base}/a' title=\"a>/b\">/c = \"/d\"</A><img src=\"{base}/e\"/><p>1 < 2 = \"/f\""
        );
        assert_eq!(LINKS.rewrite_html(&Bytes::from(page)), changed);
        for odd in ["", "<", "<a href=", "<a href=\"", "<a href=\"/", "a<b>c</b>=\"", "\u{e9}<\u{e9}=\"\u{e9}\">"] {
            assert_eq!(LINKS.rewrite_html(&Bytes::from(odd)), odd);
        }
    }
}
