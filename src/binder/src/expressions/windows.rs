//! The window after OVER: its partitions, its order and its frame. It may extend one of the WINDOW clause.

use crate::Binder;
use crate::coercion::is_implicit;
use crate::errors::{WINDOWING_ERROR, at, invalid, unsupported};
use crate::relation::{Frame, FrameBound, SortKey, Window};
use crate::scope::{Clause, folded};
use model::{Result, sqlstate};
use scalar::{Base, Expr, Type};
use sql_syntax::frame_exclusion::{ExcludingBound, Exclusion};
use sqlparser::ast::{self, NamedWindowDefinition, NamedWindowExpr, WindowFrameBound, WindowFrameUnits};

/// The type of the offsets of RANGE.
fn distance_type(order: &[SortKey]) -> Result<Type> {
    let [key] = order else {
        return Err(invalid(WINDOWING_ERROR, "RANGE with an offset needs exactly one key in ORDER BY"));
    };
    Ok(match key.value.ty.base() {
        Base::INT2 | Base::INT4 | Base::INT8 => Type::INT8,
        Base::FLOAT4 | Base::FLOAT8 => Base::FLOAT8.into(),
        Base::NUMERIC => Type::NUMERIC,
        Base::DATE | Base::TIME | Base::TIMESTAMP | Base::TIMESTAMPTZ | Base::INTERVAL => Base::INTERVAL.into(),
        _ => return Err(unsupported(format_args!("RANGE with an offset over the type {}", key.value.ty))),
    })
}

/// An end of a frame as it is written. The offset is None for UNBOUNDED.
#[derive(Clone, Copy)]
enum WrittenBound<'a> {
    Preceding(Option<&'a ast::Expr>),
    CurrentRow,
    Following(Option<&'a ast::Expr>),
}

/// Also returns the EXCLUDE that follows the bound.
fn written_bound(bound: &WindowFrameBound) -> (WrittenBound<'_>, Option<Exclusion>) {
    match bound {
        WindowFrameBound::Following(Some(marked)) if let Some(end) = ExcludingBound::of(marked) => {
            let bound = match end.words.rsplit(' ').next() {
                Some("PRECEDING") => WrittenBound::Preceding(end.offset),
                Some("FOLLOWING") => WrittenBound::Following(end.offset),
                _ => WrittenBound::CurrentRow,
            };
            (bound, Some(end.exclusion))
        }
        WindowFrameBound::Preceding(offset) => (WrittenBound::Preceding(offset.as_deref()), None),
        WindowFrameBound::CurrentRow => (WrittenBound::CurrentRow, None),
        WindowFrameBound::Following(offset) => (WrittenBound::Following(offset.as_deref()), None),
    }
}

fn is_valid(start: WrittenBound<'_>, end: WrittenBound<'_>) -> bool {
    use WrittenBound::{CurrentRow, Following, Preceding};
    !matches!(
        (start, end),
        (Following(None), _)
            | (_, Preceding(None))
            | (CurrentRow | Following(_), Preceding(_))
            | (Following(_), CurrentRow)
    )
}

impl<'a> Binder<'a> {
    pub(super) fn window(&mut self, window: &'a ast::WindowType) -> Result<Window> {
        match window {
            ast::WindowType::NamedWindow(name) => self.named_window(name, self.level.named_windows),
            ast::WindowType::WindowSpec(spec) => self.window_spec(spec, self.level.named_windows),
        }
    }

    /// Checks each window of the WINDOW clause, even if no call uses it.
    pub(crate) fn check_named_windows(&mut self) -> Result<()> {
        let all = self.level.named_windows;
        for (position, NamedWindowDefinition(name, _)) in all.iter().enumerate() {
            if all[..position].iter().any(|earlier| folded(&earlier.0) == folded(name)) {
                return Err(at(name.span)(invalid(WINDOWING_ERROR, format!("window {name} is already defined"))));
            }
            self.in_clause(Clause::WindowDefinition, |binder| binder.named_window(name, all))?;
        }
        Ok(())
    }

    /// A definition sees only those before it, so there are no cycles.
    fn named_window(&mut self, name: &ast::Ident, known: &'a [NamedWindowDefinition]) -> Result<Window> {
        let Some(position) = known.iter().position(|definition| folded(&definition.0) == folded(name)) else {
            return Err(at(name.span)(invalid(sqlstate::UNDEFINED_OBJECT, format!("window {name} does not exist"))));
        };
        self.count_nodes(known.len())?;
        self.nested(|binder| match &known[position].1 {
            NamedWindowExpr::NamedWindow(other) => binder.named_window(other, &known[..position]),
            NamedWindowExpr::WindowSpec(spec) => binder.window_spec(spec, &known[..position]),
        })
    }

    fn window_spec(&mut self, spec: &'a ast::WindowSpec, known: &'a [NamedWindowDefinition]) -> Result<Window> {
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = spec;
        let mut window = Window::default();
        if let Some(name) = window_name {
            window = self.named_window(name, known)?;
            if !partition_by.is_empty() || !order_by.is_empty() && !window.order.is_empty() || window.frame.is_some() {
                let message = format!("cannot override the partitions, the order or the frame of window {name}");
                return Err(at(name.span)(invalid(WINDOWING_ERROR, message)));
            }
        }
        for key in partition_by {
            window.partition.push(self.expr(key).and_then(|key| self.comparable(key))?);
        }
        window.order.extend(self.sort_keys(order_by)?);
        window.frame = window_frame.as_ref().map(|frame| self.frame(frame, &window.order)).transpose()?;
        Ok(window)
    }

    fn frame(&mut self, frame: &'a ast::WindowFrame, order: &[SortKey]) -> Result<Frame> {
        let (units, (start, misplaced)) = (frame.units, written_bound(&frame.start_bound));
        let (end, exclusion) = frame.end_bound.as_ref().map_or((WrittenBound::CurrentRow, None), written_bound);
        if !is_valid(start, end) || misplaced.is_some() {
            return Err(invalid(WINDOWING_ERROR, "the frame of a window cannot end before it starts"));
        }
        if units == WindowFrameUnits::Groups && order.is_empty() {
            return Err(invalid(WINDOWING_ERROR, "a window with GROUPS needs ORDER BY"));
        }
        let mut bound = |bound: WrittenBound<'a>| match bound {
            WrittenBound::CurrentRow => Ok(FrameBound::CurrentRow),
            WrittenBound::Preceding(None) | WrittenBound::Following(None) => Ok(FrameBound::Unbounded),
            WrittenBound::Preceding(Some(offset)) => self.frame_offset(offset, units, order).map(FrameBound::Preceding),
            WrittenBound::Following(Some(offset)) => self.frame_offset(offset, units, order).map(FrameBound::Following),
        };
        Ok(Frame { units, start: bound(start)?, end: bound(end)?, exclusion })
    }

    fn frame_offset(&mut self, offset: &'a ast::Expr, units: WindowFrameUnits, order: &[SortKey]) -> Result<Expr> {
        const FORM: &str = "the offset of a frame";
        let is_range = units == WindowFrameUnits::Range;
        let ty = if is_range { distance_type(order)? } else { Type::INT8 };
        let offset = self.row_independent(offset, FORM)?;
        if is_range && !is_implicit(&offset.ty, &ty) {
            return Err(unsupported(format_args!("an offset of the type {} for this key", offset.ty)));
        }
        self.require(offset, &ty, FORM)
    }
}
