//! Parses a rule's regular expression and checks it against the limits.

use regex_syntax::ast::{self, AssertionKind, Ast, ClassPerl, ClassPerlKind, ClassSetItem};
use regex_syntax::hir::{Class, Hir, HirKind, Look};

use crate::automaton::Automaton;
use crate::error::SpecError;
use crate::limits::{MAX_DFA_BYTES, MAX_PATTERN_BYTES, MAX_PATTERN_MATCH_CHARS, MAX_PATTERN_NESTING};

const MAX_CHAR_BYTES: usize = 4;

pub(crate) fn compile(pattern: &str) -> Result<Automaton, SpecError> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(SpecError::PatternTooLong);
    }
    let hir = parse(pattern)?;
    let chars = max_chars(&hir).ok_or(SpecError::Unbounded)?;
    match hir.properties().minimum_len() {
        None => Err(SpecError::EmptyClass),
        Some(0) => Err(SpecError::MatchesEmpty),
        Some(_) if chars > MAX_PATTERN_MATCH_CHARS => Err(SpecError::MatchTooLong { chars }),
        Some(_) if has_non_ascii_boundary(&hir) => Err(SpecError::NonAsciiBoundary),
        Some(_) => Automaton::build(&hir, chars * MAX_CHAR_BYTES, MAX_DFA_BYTES),
    }
}

/// Parses `pattern` with ASCII meanings for `\d`, `\w` and `\b`. A DFA cannot evaluate a Unicode `\b`, and a Unicode
/// `\w` takes hundreds of states for each repetition.
pub(crate) fn parse(pattern: &str) -> Result<Hir, SpecError> {
    let mut parser = ast::parse::ParserBuilder::new().nest_limit(MAX_PATTERN_NESTING).build();
    let tree = parser.parse(pattern).map_err(|error| {
        let before = pattern.get(..error.span().start.offset).unwrap_or_default();
        SpecError::Syntax(format!("{} at character {}", error.kind(), before.chars().count() + 1))
    })?;
    let Ok(ascii) = ast::visit(&tree, AsciiRewriter { pattern, copied: 0, rewritten: String::new() });
    regex_syntax::parse(&ascii).map_err(|error| {
        SpecError::Syntax(match error {
            regex_syntax::Error::Parse(error) => error.kind().to_string(),
            regex_syntax::Error::Translate(error) => error.kind().to_string(),
            _ => "unsupported syntax".to_owned(),
        })
    })
}

/// Copies a pattern, with ASCII forms in place of its Perl classes and word boundaries.
struct AsciiRewriter<'a> {
    pattern: &'a str,
    /// The bytes of `pattern` that `rewritten` stands for.
    copied: usize,
    rewritten: String,
}

impl AsciiRewriter<'_> {
    fn replace(&mut self, span: &ast::Span, replacement: &str) {
        self.rewritten.push_str(self.pattern.get(self.copied..span.start.offset).unwrap_or_default());
        self.rewritten.push_str(replacement);
        self.copied = span.end.offset;
    }

    fn replace_class(&mut self, class: &ClassPerl) {
        let negation = if class.negated { "^" } else { "" };
        match class.kind {
            ClassPerlKind::Digit => self.replace(&class.span, &format!("[{negation}0-9]")),
            ClassPerlKind::Word => self.replace(&class.span, &format!("[{negation}0-9A-Za-z_]")),
            ClassPerlKind::Space => {}
        }
    }
}

impl ast::Visitor for AsciiRewriter<'_> {
    type Output = String;
    type Err = !;

    fn finish(self) -> Result<String, !> {
        Ok(self.rewritten + self.pattern.get(self.copied..).unwrap_or_default())
    }

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), !> {
        use AssertionKind::{EndLine, EndText, StartLine, StartText};
        if let Ast::ClassPerl(class) = tree {
            self.replace_class(class);
        } else if let Ast::Assertion(assertion) = tree
            && !matches!(assertion.kind, StartLine | EndLine | StartText | EndText)
        {
            let source = self.pattern.get(assertion.span.start.offset..assertion.span.end.offset);
            self.replace(&assertion.span, &format!("(?-u:{})", source.unwrap_or_default()));
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), !> {
        if let ClassSetItem::Perl(class) = item {
            self.replace_class(class);
        }
        Ok(())
    }
}

/// The characters of the longest match, saturating, or `None` if there is no bound.
fn max_chars(hir: &Hir) -> Option<usize> {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => Some(0),
        HirKind::Literal(literal) => Some(String::from_utf8_lossy(&literal.0).chars().count()),
        HirKind::Class(_) => Some(1),
        HirKind::Capture(capture) => max_chars(&capture.sub),
        HirKind::Repetition(repetition) => {
            Some(max_chars(&repetition.sub)?.saturating_mul(usize::try_from(repetition.max?).ok()?))
        }
        HirKind::Concat(parts) => {
            parts.iter().try_fold(0, |sum: usize, part| Some(sum.saturating_add(max_chars(part)?)))
        }
        HirKind::Alternation(branches) => {
            branches.iter().try_fold(0, |most: usize, branch| Some(most.max(max_chars(branch)?)))
        }
    }
}

/// Whether `\b` is next to a character that must be non-ASCII. `\bÄrger` would silently miss that word after a space.
fn has_non_ascii_boundary(hir: &Hir) -> bool {
    let is_boundary = |part: &Hir| matches!(part.kind(), HirKind::Look(Look::WordAscii));
    let is_misplaced = |(left, right)| {
        (is_boundary(left) && has_non_ascii_edge(right, false))
            || (is_boundary(right) && has_non_ascii_edge(left, true))
    };
    let parts = hir.kind().subs();
    (matches!(hir.kind(), HirKind::Concat(_)) && parts.iter().zip(parts.iter().skip(1)).any(is_misplaced))
        || parts.iter().any(has_non_ascii_boundary)
}

/// Whether the first or last character of some branch of `hir` is never ASCII.
fn has_non_ascii_edge(hir: &Hir, is_last: bool) -> bool {
    let check = |part| has_non_ascii_edge(part, is_last);
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => false,
        HirKind::Literal(literal) => {
            if is_last { literal.0.last() } else { literal.0.first() }.is_some_and(|byte| !byte.is_ascii())
        }
        HirKind::Class(Class::Unicode(class)) => class.iter().all(|range| !range.start().is_ascii()),
        HirKind::Concat(parts) => if is_last { parts.last() } else { parts.first() }.is_some_and(check),
        HirKind::Capture(_) | HirKind::Repetition(_) | HirKind::Alternation(_) => {
            hir.kind().subs().iter().any(check)
        }
    }
}
