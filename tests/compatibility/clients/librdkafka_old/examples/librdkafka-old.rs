//! The program. As an example, so that `cargo install --git` finds but one binary in the repository.

use librdkafka_old::{Outcome, calls, member};

fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["version"] => println!("{}", rdkafka::util::get_rdkafka_version().1),
        ["calls", bootstrap] => calls::serve(bootstrap)?,
        ["member", bootstrap, group, topic, assignor, instance] => {
            member::run(bootstrap, group, topic, assignor, instance)?;
        }
        _ => return Err(format!("cannot be run with {words:?}").into()),
    }
    Ok(())
}
