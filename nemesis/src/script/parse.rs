//! Parses one line of a scenario.
//!
//! ```text
//! line   = FAULT {":" NAME "=" VALUE} TARGET | "any" [TARGET] | "-" | "heal" {NUMBER} | "wait" amount
//!        | "until" (CONDITION | [amount] COUNTER ["by" TARGET]) ["within" amount]
//!        | ("expect" | "assert") COUNTER [(">=" | "<=") NUMBER] ["after elect"]
//!          ["if" SETTING {"," SETTING}] ["because" TEXT]
//!        | ("elect" | "campaign") TARGET ["by" TARGET] | ("same-term" | "lose") TARGET
//!        | "deliver" [amount] TARGET ["until" ("commit" | "leader" | "snapshot")]
//!        | ("write" | "advance") amount "at" TARGET | ("write again" | "read" | "sync") "at" TARGET
//!        | "measure" ("timeouts" | "start") "at" TARGET
//!        | "rounds" amount | "crash-point" TARGET | "bare-majority" | "optional" line
//! amount = NUMBER [".." NUMBER] ["t" | "ms" | "s" | ("tmax" | "tstart") [("+" | "-") NUMBER]]
//! ```
//!
//! A `CONDITION` is one of [`Condition::NAMED`], such as `served`.
//!
//! A choice `{a|b}` can stand for any part of a line. So the choices are expanded first, and each combination
//! is parsed. A mistake in a rarely drawn choice is thus reported when the file is read.

use evidence::Bound;
use evidence::timeline::{COUNTERS, Counter};
use winnow::ascii::{dec_uint, digit1, space0};
use winnow::combinator::{alt, eof, opt, peek, preceded, repeat, separated, separated_pair, terminated};
use winnow::error::StrContext::Label;
use winnow::token::{rest, take_till, take_until};
use winnow::{Parser, Result};

use super::line::{
    Amount, Condition, ConditionSetting, DeliveryGoal, Expectation, Injection, Line, Measurement,
    StepCommand, Unit,
};
use crate::faults::{self, Params};
use crate::targets::Target;

/// The default limit of `until`, in minimum election timeouts: four elections, each after a randomized
/// timeout of twice that.
const LIMIT: f64 = 8.0;
/// The default limit of `until successor`. It is longer, because the new leader must also serve requests of
/// clients.
const SUCCESSOR_LIMIT: f64 = 24.0;
/// The largest amount: a day in milliseconds.
const NUMBER_MAX: f64 = 86_400_000.0;
/// The unit of a plain number.
const COUNT: Unit = Unit::Fixed(1);
const ALTERNATIVES_MAX: usize = 1000;

/// A mistake in a line.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SyntaxError {
    /// The position in the line, in bytes.
    pub offset: usize,
    message: String,
}

#[derive(Debug, thiserror::Error)]
#[error("there is no counter `{0}`{near} (`harness list counters` shows all)", near = faults::suggestion(.0, COUNTERS.iter().map(|counter| counter.name)))]
struct UnknownCounter(String);

/// Parses a line with choices, and returns each line that it can stand for.
///
/// # Errors
///
/// One of them has a mistake.
pub fn alternatives(text: &str) -> Result<Vec<Line>, SyntaxError> {
    let mut lines = Vec::new();
    // Each character keeps its offset in `text`, so that an error in an expansion points to the line that the
    // user wrote.
    let mut pending: Vec<Vec<_>> = vec![text.char_indices().collect()];
    while let Some(characters) = pending.pop() {
        let find = |wanted| characters.iter().position(|(_, character)| *character == wanted);
        let offset_of = |position: usize| characters.get(position).map_or(text.len(), |(offset, _)| *offset);
        match (find('{'), find('}')) {
            (None, None) => {
                let plain: String = characters.iter().map(|(_, character)| character).collect();
                let moved = |error: SyntaxError| SyntaxError {
                    offset: offset_of(plain[..error.offset].chars().count()),
                    ..error
                };
                lines.push(line(&plain).map_err(moved)?);
            }
            (Some(open), Some(close)) if open < close && lines.len() < ALTERNATIVES_MAX => {
                // `pending` is a stack, so pushing in reverse keeps the written order.
                for option in characters[open + 1..close].rsplit(|(_, character)| *character == '|') {
                    pending.push([&characters[..open], option, &characters[close + 1..]].concat());
                }
            }
            (Some(brace), _) | (_, Some(brace)) => {
                let message = format!(
                    "expected choices such as {{a|b}}, not nested, with at most {ALTERNATIVES_MAX} combinations"
                );
                return Err(SyntaxError { offset: offset_of(brace), message });
            }
        }
    }
    Ok(lines)
}

/// The first words of the step commands.
const STEP_COMMANDS: [&str; 9] =
    ["elect", "campaign", "same-term", "deliver", "lose", "write", "read", "advance", "sync"];

/// Parses a line without choices.
pub(super) fn line(text: &str) -> Result<Line, SyntaxError> {
    terminated(statement, (space0, eof.context(Label("the end of the line")))).parse(text).map_err(|error| {
        let message = match (error.inner().cause(), error.inner().context().next()) {
            (Some(cause), _) => cause.to_string(),
            (None, Some(Label(expected))) => format!("expected {expected}"),
            (None, _) => "expected a fault, `heal`, `wait`, `until`, `expect` or `assert`".to_owned(),
        };
        SyntaxError { offset: error.offset(), message }
    })
}

fn statement(input: &mut &str) -> Result<Line> {
    if !keyword(input, "optional") {
        return unmarked(input);
    }
    let line = unmarked
        .verify(|line| {
            matches!(line, Line::Await(..) | Line::Until(..) | Line::StepCommand(..) | Line::Inject(..))
        })
        .context(Label("a fault, `until`, or a step command such as `elect`"))
        .parse_next(input)?;
    Ok(Line::Optional(Box::new(line)))
}

/// Parses a line after its optional prefix `optional`.
fn unmarked(input: &mut &str) -> Result<Line> {
    if keyword(input, "-") {
        Ok(Line::Nothing)
    } else if keyword(input, "any") {
        Ok(Line::Any(if input.is_empty() { None } else { Some(word.try_map(str::parse).parse_next(input)?) }))
    } else if keyword(input, "crash-point") {
        nodes(input).map(Line::CrashPoint)
    } else if keyword(input, "bare-majority") {
        Ok(Line::BareMajority)
    } else if keyword(input, "heal") {
        repeat(0.., word.parse_to::<usize>()).map(Line::Heal).parse_next(input)
    } else if keyword(input, "wait") {
        amount(input, Unit::Shortest).map(Line::Wait)
    } else if keyword(input, "until") {
        until(input)
    } else if keyword(input, "expect") {
        expectation(input, false)
    } else if keyword(input, "rounds") {
        amount(input, COUNT).map(Line::Rounds)
    } else if keyword(input, "assert") {
        expectation(input, true)
    } else if keyword(input, "measure") {
        let what = alt(("timeouts at ".value(Measurement::Timeouts), "start at ".value(Measurement::Start)))
            .context(Label("`timeouts at` or `start at`"))
            .parse_next(input)?;
        Ok(Line::StepCommand(StepCommand::Measure(what, nodes(input)?), None))
    } else if let Some(name) = STEP_COMMANDS.into_iter().find(|name| keyword(input, name)) {
        step_command(input, name)
    } else {
        injection(input)
    }
}

/// Parses the arguments of the step command `name`. Its number is a placeholder until [`Line::draw`] draws
/// it.
fn step_command(input: &mut &str, name: &str) -> Result<Line> {
    let links = |input: &mut &str| {
        alt((take_until(1.., " until"), rest)).try_map(|text: &str| text.trim().parse()).parse_next(input)
    };

    let is_again = name == "write" && opt("again").parse_next(input)?.is_some();
    let mut number = None;
    if (name == "write" && !is_again)
        || name == "advance"
        || (name == "deliver" && input.starts_with(char::is_numeric))
    {
        number = Some(amount(input, if name == "advance" { Unit::Shortest } else { COUNT })?);
    }

    let command = match name {
        "elect" => StepCommand::Elect {
            candidate: nodes(input)?,
            voters: keyword(input, "by").then(|| nodes(input)).transpose()?,
        },
        "campaign" => StepCommand::Campaign {
            candidate: nodes(input)?,
            voters: keyword(input, "by").then(|| nodes(input)).transpose()?,
        },
        "deliver" => StepCommand::Deliver {
            links: links(input)?,
            trips: None,
            until: opt(alt((
                " until commit".value(DeliveryGoal::Commit),
                " until leader".value(DeliveryGoal::Leader),
                " until snapshot".value(DeliveryGoal::Snapshot),
            )))
            .parse_next(input)?,
        },
        "same-term" => StepCommand::SameTerm(nodes(input)?),
        "lose" => StepCommand::Lose(links(input)?),
        _ => {
            (space0, "at ", space0).context(Label("`at` and a target")).parse_next(input)?;
            match name {
                "write" if is_again => StepCommand::WriteAgain(nodes(input)?),
                "write" => StepCommand::Write(0, nodes(input)?),
                "read" => StepCommand::Read(nodes(input)?),
                "sync" => StepCommand::Sync(nodes(input)?),
                _ => StepCommand::Advance(0, nodes(input)?),
            }
        }
    };

    Ok(Line::StepCommand(command, number))
}

fn nodes(input: &mut &str) -> Result<Target> {
    let target = word.try_map(str::parse).verify(|target| !matches!(target, Target::Links(_)));
    target.context(Label("nodes, such as `leader` or `@old`")).parse_next(input)
}

/// Consumes this word, if it comes next.
fn keyword(input: &mut &str, wanted: &str) -> bool {
    *input = input.trim_start();
    word.verify(|found: &str| found == wanted).parse_next(input).is_ok()
}

fn word<'a>(input: &mut &'a str) -> Result<&'a str> {
    terminated(take_till(1.., char::is_whitespace), space0).parse_next(input)
}

fn number(input: &mut &str) -> Result<f64> {
    (digit1, opt(('.', digit1))).take().parse_to().parse_next(input)
}

/// `default` is the unit of an amount that names none.
fn amount(input: &mut &str, default: Unit) -> Result<Amount> {
    let measured = alt(("tmax".value(Unit::Longest), "tstart".value(Unit::Start)));
    let offset = alt((preceded('+', number), preceded('-', number).map(|number| -number), "".value(0.0)));
    let plain =
        alt(("ms".value(COUNT), "s".value(Unit::Fixed(1000)), "t".value(Unit::Shortest), "".value(default)));
    let unit = alt(((measured, offset), plain.map(|unit| (unit, 0.0))));

    (number, opt(preceded("..", number)), unit)
        .map(|(min, max, (unit, offset))| Amount { min, max: max.unwrap_or(min), unit, offset })
        .verify(|amount| {
            let factor = if let Unit::Fixed(factor) = amount.unit { factor } else { 1000 };
            amount.min <= amount.max && (amount.max + amount.offset.abs()) * factor as f64 <= NUMBER_MAX
        })
        .context(Label("a number or a rising range, such as 2, 0.5..1.5 or 200ms"))
        .parse_next(input)
}

fn injection(input: &mut &str) -> Result<Line> {
    let part = || take_till(1.., |next: char| next == ':' || next.is_whitespace());
    let fault = part().try_map(faults::find).parse_next(input)?;

    let mut params = Params::default();
    let mut amounts = Vec::new();
    while opt(':').parse_next(input)?.is_some() {
        let set = |(name, value): (&str, &str)| match (|input: &mut &str| amount(input, COUNT)).parse(value) {
            // A range, or a number with a unit, is drawn later. A plain number or a word is set at once.
            Ok(amount) if value.parse::<f64>().is_err() => {
                amounts.push((name.to_owned(), amount));
                // A time in election timeouts is clamped when it is drawn. Any other value must be in the
                // setting's range.
                let factor = if let Unit::Fixed(factor) = amount.unit { Some(factor as f64) } else { None };
                let ends = factor.map(|factor| [amount.min, amount.max].map(|end| (end * factor) as i64));
                faults::check_range(fault.params, name, ends)
            }
            _ => params.set(fault.params, name, value),
        };

        separated_pair(take_till(1.., ['=', ':', ' ']), '=', part())
            .try_map(set)
            .context(Label("a setting NAME=VALUE"))
            .parse_next(input)?;
    }

    (space0, peek(word)).context(Label("a target, such as `leader` or `@old`")).parse_next(input)?;
    let target = rest.try_map(|text: &str| fault.parse_target(text.trim())).parse_next(input)?;
    Ok(Line::Inject(Injection { fault, params, target }, amounts))
}

fn counter(input: &mut &str) -> Result<&'static Counter> {
    let find = |name: &str| {
        Counter::find(if name == "leader" { "leader_changes" } else { name })
            .ok_or(UnknownCounter(name.to_owned()))
    };
    word.try_map(find).context(Label("a counter")).parse_next(input)
}

fn until(input: &mut &str) -> Result<Line> {
    if let Some((_, condition)) = Condition::NAMED.into_iter().find(|(name, _)| keyword(input, name)) {
        return Ok(Line::Await(condition, limit(input, LIMIT)?));
    }
    let mut times = Amount::exactly(1.0, COUNT);
    if input.starts_with(char::is_numeric) {
        times = amount(input, COUNT)?;
        *input = input.trim_start();
    }
    let counter = counter
        .verify(|counter: &Counter| counter.is_live())
        .context(Label("a counter of events; this one is known only after the run"))
        .parse_next(input)?;
    let mut by = None;
    if counter.is_by_node() && keyword(input, "by") {
        by = Some(nodes(input)?);
    }
    let default = if counter.name.starts_with("successor") { SUCCESSOR_LIMIT } else { LIMIT };
    Ok(Line::Until(times, counter, by, limit(input, default)?))
}

fn limit(input: &mut &str, default: f64) -> Result<Amount> {
    if keyword(input, "within") {
        amount(input, Unit::Shortest)
    } else {
        Ok(Amount::exactly(default, Unit::Shortest))
    }
}

fn expectation(input: &mut &str, is_asserted: bool) -> Result<Line> {
    let counter = counter(input)?.name.to_owned();
    let is_upper = keyword(input, "<=");
    let mut bound =
        Bound { counter, value: 1, is_upper, is_asserted, is_after_elect: false, because: String::new() };
    if is_upper || keyword(input, ">=") {
        bound.value = dec_uint.context(Label("a whole number")).parse_next(input)?;
    }
    if bound.counter == "leader_changes" && keyword(input, "after") {
        word.verify(|word: &str| word == "elect").context(Label("`elect`")).parse_next(input)?;
        bound.is_after_elect = true;
    }
    let mut when = Vec::new();
    if keyword(input, "if") {
        let name = alt((
            "pre-vote".value(ConditionSetting::PreVote),
            "check-quorum".value(ConditionSetting::CheckQuorum),
        ));
        let setting = (name, alt(("=on".value(true), "=off".value(false))));
        when = separated(1.., setting, ',')
            .context(Label("settings such as pre-vote=on,check-quorum=off"))
            .parse_next(input)?;
    }
    if keyword(input, "because") {
        rest.parse_next(input)?.clone_into(&mut bound.because);
    }
    eof.context(Label("`>= N`, `<= N`, `if`, `because` or the end of the line")).parse_next(input)?;
    Ok(Line::Expect(Expectation { bound, when }))
}
