//! Parses a selector by recursive descent, and checks the types that are known without a message.

use std::collections::BTreeSet;
use std::iter::Peekable;

use super::expression::{Comparison, Expression, JmsField, Operand, Variables};
use super::lexer::{Token, tokens};
use super::like::Pattern;

/// The deepest nesting of parentheses, signs and NOT.
const DEPTH_MAX: usize = 32;
const COMPARISONS: [(&str, Comparison); 6] = [
    ("=", Comparison::Equal),
    ("<>", Comparison::NotEqual),
    ("<", Comparison::Less),
    ("<=", Comparison::AtMost),
    (">", Comparison::Greater),
    (">=", Comparison::AtLeast),
];

type Parsed = Result<Expression, String>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Condition,
    Number,
    Text,
}

struct Parser<'a> {
    tokens: Peekable<std::vec::IntoIter<(Token, &'a str)>>,
    depth: usize,
    variables: Variables,
}

pub(super) fn parse(text: &str) -> Result<(Option<Expression>, Variables), String> {
    let mut parser = Parser {
        tokens: tokens(text)?.into_iter().peekable(),
        depth: 0,
        variables: Variables::new(),
    };
    let mut condition = None;
    if parser.tokens.peek().is_some() {
        condition = Some(of_type(Type::Condition, parser.disjunction()?)?);
    }
    match parser.tokens.peek() {
        Some(_) => Err(parser.expected("AND, OR or the end")),
        None => Ok((condition, parser.variables)),
    }
}

fn of_type(wanted: Type, expression: Expression) -> Parsed {
    let found = match expression {
        Expression::Variable(_) | Expression::Literal(Operand::Null) => wanted,
        Expression::Literal(Operand::Text(_)) => Type::Text,
        Expression::Literal(Operand::Long(_) | Operand::Double(_)) | Expression::Arithmetic(..) => {
            Type::Number
        }
        _ => Type::Condition,
    };
    let name = |it| match it {
        Type::Condition => "a condition",
        Type::Number => "a number",
        Type::Text => "a string",
    };
    match found == wanted {
        true => Ok(expression),
        false => Err(format!(
            "expected {}, but found {}",
            name(wanted),
            name(found)
        )),
    }
}

fn jms_field(name: &str) -> Result<Option<JmsField>, String> {
    Ok(Some(match name {
        "JMSDeliveryMode" => JmsField::DeliveryMode,
        "JMSPriority" => JmsField::Priority,
        "JMSMessageID" => JmsField::MessageId,
        "JMSCorrelationID" => JmsField::CorrelationId,
        "JMSType" => JmsField::Type,
        "JMSTimestamp" => JmsField::Timestamp,
        "JMSExpiration" => JmsField::Expiration,
        "JMSXGroupID" => JmsField::GroupId,
        "JMSXGroupSeq" => JmsField::GroupSequence,
        "JMSXUserID" => JmsField::UserId,
        "JMSRedelivered" | "JMSXDeliveryCount" | "JMSDestination" | "JMSReplyTo"
        | "JMSDeliveryTime" => {
            return Err(format!("{name} cannot be used in a selector"));
        }
        _ => return Ok(None),
    }))
}

impl Parser<'_> {
    fn expected(&mut self, what: &str) -> String {
        match self.tokens.peek() {
            Some((_, text)) => format!(
                "expected {what}, but found {:?}",
                &text[..text.floor_char_boundary(40)]
            ),
            None => format!("expected {what} at the end"),
        }
    }

    fn accept(&mut self, symbol: &'static str) -> bool {
        self.tokens
            .next_if(|it| it.0 == Token::Symbol(symbol))
            .is_some()
    }

    fn expect(&mut self, symbol: &'static str) -> Result<(), String> {
        self.accept(symbol)
            .then_some(())
            .ok_or_else(|| self.expected(symbol))
    }

    fn string(&mut self) -> Result<String, String> {
        match self
            .tokens
            .next_if(|it| matches!(it.0, Token::Literal(Operand::Text(_))))
        {
            Some((Token::Literal(Operand::Text(text)), _)) => Ok(text.into_owned()),
            _ => Err(self.expected("a string in single quotes")),
        }
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Parsed) -> Parsed {
        if self.depth == DEPTH_MAX {
            return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
        }
        self.depth += 1;
        parse(self).inspect(|_| self.depth -= 1)
    }

    /// Parses operands that `keyword` joins. A list keeps the tree shallow however many there are.
    fn joined(
        &mut self,
        keyword: &'static str,
        operand: fn(&mut Self) -> Parsed,
        join: fn(Vec<Expression>) -> Expression,
    ) -> Parsed {
        let mut operands = vec![operand(self)?];
        while self.accept(keyword) {
            operands.push(operand(self)?);
        }
        if operands.len() == 1 {
            return Ok(operands.remove(0));
        }
        let checked = operands.into_iter().map(|it| of_type(Type::Condition, it));
        checked.collect::<Result<_, _>>().map(join)
    }

    fn disjunction(&mut self) -> Parsed {
        self.joined(
            "OR",
            |it| it.joined("AND", Self::negation, Expression::And),
            Expression::Or,
        )
    }

    fn negation(&mut self) -> Parsed {
        match self.accept("NOT") {
            true => Ok(Expression::Not(
                of_type(Type::Condition, self.nested(Self::negation)?)?.into(),
            )),
            false => self.predicate(),
        }
    }

    fn predicate(&mut self) -> Parsed {
        let left = self.sum()?;
        if let Some((_, comparison)) = COMPARISONS.into_iter().find(|it| self.accept(it.0)) {
            return Ok(Expression::Compare([left, self.sum()?].into(), comparison));
        }
        let is_null_test = self.accept("IS");
        let is_negated = self.accept("NOT");
        let predicate = if is_null_test {
            self.expect("NULL")?;
            Expression::IsNull(left.into())
        } else if self.accept("BETWEEN") {
            let low = self.sum()?;
            self.expect("AND")?;
            Expression::Between([left, low, self.sum()?].into())
        } else if self.accept("IN") {
            self.expect("(")?;
            let mut strings = BTreeSet::from([self.string()?]);
            while self.accept(",") {
                strings.insert(self.string()?);
            }
            self.expect(")")?;
            Expression::In(of_type(Type::Text, left)?.into(), strings)
        } else if self.accept("LIKE") {
            let pattern = self.string()?;
            let escape = self.accept("ESCAPE").then(|| self.string()).transpose()?;
            Expression::Like(
                of_type(Type::Text, left)?.into(),
                Pattern::parse(&pattern, escape.as_deref())?,
            )
        } else if is_negated {
            return Err(self.expected("BETWEEN, IN or LIKE"));
        } else {
            return Ok(left);
        };
        Ok(if is_negated {
            Expression::Not(predicate.into())
        } else {
            predicate
        })
    }

    fn sum(&mut self) -> Parsed {
        self.arithmetic([("+", '+'), ("-", '-')], |it| {
            it.arithmetic([("*", '*'), ("/", '/')], Self::factor)
        })
    }

    fn arithmetic(
        &mut self,
        operators: [(&'static str, char); 2],
        operand: fn(&mut Self) -> Parsed,
    ) -> Parsed {
        let (first, mut rest) = (operand(self)?, Vec::new());
        while let Some((_, operator)) = operators.into_iter().find(|it| self.accept(it.0)) {
            rest.push((operator, of_type(Type::Number, operand(self)?)?));
        }
        match rest.is_empty() {
            true => Ok(first),
            false => Ok(Expression::Arithmetic(
                of_type(Type::Number, first)?.into(),
                rest,
            )),
        }
    }

    fn factor(&mut self) -> Parsed {
        if let Some((_, sign)) = [("+", '+'), ("-", '-')]
            .into_iter()
            .find(|it| self.accept(it.0))
        {
            let operand = of_type(Type::Number, self.nested(Self::factor)?)?;
            return Ok(Expression::Arithmetic(
                Expression::Literal(Operand::Long(0)).into(),
                vec![(sign, operand)],
            ));
        }
        if self.accept("(") {
            let inner = self.nested(Self::disjunction)?;
            return self.expect(")").map(|()| inner);
        }
        match self.tokens.next_if(|it| !matches!(it.0, Token::Symbol(_))) {
            Some((Token::Literal(value), _)) => Ok(Expression::Literal(value)),
            Some((Token::Name(name), _)) => {
                let variables = &mut self.variables;
                let new = (variables.len(), jms_field(&name)?);
                Ok(Expression::Variable(variables.entry(name).or_insert(new).0))
            }
            _ if self
                .tokens
                .peek()
                .is_some_and(|it| it.0 == Token::Symbol("NULL")) =>
            {
                Err("NULL is allowed only after IS or IS NOT".to_owned())
            }
            _ => Err(self.expected("a name or a value")),
        }
    }
}
