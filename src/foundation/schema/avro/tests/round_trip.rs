//! Decodes generated records of generated schemas, and encodes them again.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::support::{logical, parse_with, record};
use crate::avro::binary::{write_bytes, write_long, write_size};
use crate::avro::logical::Logical;
use crate::avro::model::{Id, Kind, Types};
use crate::common::{Input, Strictness};
use crate::json::Json;
use crate::options::DecodeOptions;
use crate::warnings::Warnings;

/// So few keys and words that the branches of a union often look alike.
const KEYS: [&[&str]; 7] = [
    &[],
    &["a"],
    &["a"],
    &["a", "b"],
    &["b", "a"],
    &["long"],
    &["@type"],
];
const WORDS: [&str; 8] = ["", "X", "N1", "N2", "12", "NaN", "2024-01-31", "é\0"];
const DECIMAL: &str = "'logicalType':'decimal','precision':4";

/// Builds schemas and payloads from a list of choices, which proptest can shrink.
struct Generator {
    choices: std::vec::IntoIter<u8>,
    names: usize,
}

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        usize::from(self.choices.next().unwrap_or(0)) % end
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn union(&mut self, depth: usize) -> String {
        let mut kinds = Vec::new();
        for _ in 0..=self.below(5) {
            let kind = self.below(if depth == 0 { 11 } else { 18 });
            let is_named = !matches!(kind, 0..8 | 11 | 12);
            kinds.extend((is_named || !kinds.contains(&kind)).then_some(kind));
        }
        let branches = Vec::from_iter(kinds.iter().map(|it| self.schema(*it, depth)));
        match &branches[..] {
            [only] if depth < 2 => only.clone(),
            _ => format!("[{}]", branches.join(",")),
        }
    }

    fn schema(&mut self, kind: usize, depth: usize) -> String {
        self.names += 1;
        let name = format!("{}N{}", self.pick(&["", "n."]), self.names);
        match kind {
            0..4 => ["'null'", "'boolean'", "'float'", "'double'"][kind].to_owned(),
            4 => logical("int", self.pick(&["", "date", "time-millis"])),
            5 => logical("long", self.pick(&["", "timestamp-millis"])),
            6 => logical("string", self.pick(&["", "", "uuid"])),
            7 if self.pick(&[true, false]) => logical("bytes", self.pick(&["", "big-decimal"])),
            7 => format!("{{'type':'bytes',{DECIMAL},'scale':{}}}", self.below(3)),
            8 => format!("{{'type':'enum','name':'{name}','symbols':['X','NaN','{name}']}}"),
            9 => format!("{{'type':'fixed','name':'{name}','size':2}}"),
            10 => format!("{{'type':'fixed','name':'{name}','size':2,{DECIMAL}}}"),
            11 => format!("{{'type':'array','items':{}}}", self.union(depth - 1)),
            12 => format!("{{'type':'map','values':{}}}", self.union(depth - 1)),
            _ => {
                let keys = self.pick(&KEYS).iter();
                let mut field = || self.union(depth - 1) + self.pick(&["", ",'default':1"]);
                let fields = Vec::from_iter(keys.map(|it| (*it, field())));
                record(
                    &name,
                    &Vec::from_iter(fields.iter().map(|it| (it.0, &*it.1))),
                )
            }
        }
    }

    fn value(&mut self, types: &Types, id: Id, out: &mut Vec<u8>) {
        match (&types[id].kind, types[id].logical) {
            (Kind::Null, _) => {}
            (Kind::Boolean, _) => out.push(self.pick(&[0, 1])),
            (Kind::Int, _) => write_long(out, self.pick(&[0, 12, 20_240_131])),
            (Kind::Long, _) => write_long(out, self.pick(&[12, -1, 1 << 31, i64::MAX])),
            (Kind::Float, _) => out.extend(self.pick(&[12.0, 0.1, -0.0, f32::NAN]).to_le_bytes()),
            (Kind::Double, _) => out.extend(self.pick(&[12.0, 0.1, 1e300, f64::NAN]).to_le_bytes()),
            (Kind::Fixed(_), None) => out.extend(b"12"),
            (Kind::Fixed(_), _) => out.extend(self.pick(&[12_i16, -9999]).to_be_bytes()),
            (_, Some(Logical::Uuid)) => write_bytes(out, b"0b9d1c52-7e1a-4c0e-9a55-3f6f1d2e8b10"),
            (_, Some(Logical::BigDecimal)) => write_bytes(out, &[2, 12, 4]),
            (Kind::Bytes, Some(_)) => write_bytes(out, &[self.pick(&[0, b'1', 100, 0xff])]),
            (Kind::String | Kind::Bytes, _) => write_bytes(out, self.pick(&WORDS).as_bytes()),
            (Kind::Enum(it), _) => write_size(out, self.below(it.symbols.len())),
            (Kind::Record(it), _) => it
                .fields
                .iter()
                .for_each(|it| self.value(types, it.id, out)),
            (Kind::Union(it), _) => {
                let position = self.below(it.branches.len());
                write_size(out, position);
                self.value(types, it.branches[position], out);
            }
            (kind @ (Kind::Array(item) | Kind::Map(item)), _) => {
                let keys = self.pick(&KEYS);
                write_size(out, keys.len());
                for key in keys {
                    if matches!(kind, Kind::Map(_)) {
                        write_bytes(out, key.as_bytes());
                    }
                    self.value(types, *item, out);
                }
                out.extend((!keys.is_empty()).then_some(0));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: ProptestConfig::default().cases.max(1000),
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn decoded_json_encodes_to_the_same_bytes_or_has_a_warning(
        choices in prop::collection::vec(any::<u8>(), 400),
    ) {
        let mut generator = Generator { choices: choices.into_iter(), names: 0 };
        let text = generator.union(2);
        let schema = parse_with(&text, &[], Strictness::Lenient).unwrap();
        for is_exact in [true, false].repeat(8) {
            let (mut payload, mut again, mut warnings) = (vec![], vec![], Warnings::default());
            generator.value(&schema.types, schema.root, &mut payload);
            schema.validate(&[], &payload).unwrap();

            let options = DecodeOptions { is_exact, ..DecodeOptions::default() };
            let json = schema.decode_with(&[], &payload, options, &mut warnings).unwrap();
            let encoded = schema.encode(&[], &Json::parse(&json).unwrap(), Input::Json, &mut again);
            if is_exact || warnings.is_empty() {
                prop_assert_eq!(encoded.map(|()| again), Ok(payload), "{} in {}", json, text);
            }
        }
    }
}
