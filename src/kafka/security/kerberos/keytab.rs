//! Reads the keys of one service from a keytab, in the format of MIT, Heimdal and `ktpass`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::printable::shown;

use super::key::{self, Key};

const FORMAT: [u8; 2] = [5, 2];

pub(super) struct Keytab {
    /// The keys of each principal of the service, by its name in lower case. Active Directory
    /// ignores the case of service names.
    keys: BTreeMap<String, Vec<ServiceKey>>,
    /// The realm of these principals. If they have several, the rule `DEFAULT` would give users of
    /// different realms the same name.
    pub(super) realm: Option<String>,
}

pub(super) struct ServiceKey {
    pub(super) version: u32,
    pub(super) key: Key,
}

struct Entry<'a> {
    components: Vec<String>,
    realm: String,
    version: u32,
    encryption_type: i64,
    key: &'a [u8],
}

/// Formats a principal as `service/host@REALM`.
pub(super) fn principal(components: &[String], realm: &str) -> String {
    format!("{}@{realm}", components.join("/"))
}

impl Keytab {
    pub(super) fn parse(file: &[u8], service: &str) -> Result<Self, String> {
        let entries = file.strip_prefix(&FORMAT).and_then(entries);
        let entries =
            entries.ok_or("the file is not a keytab, or is truncated: export it again")?;
        let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let [mut realms, mut others, mut unsupported] = [const { BTreeSet::new() }; 3];
        for Entry {
            components,
            realm,
            version,
            encryption_type,
            key,
        } in entries
        {
            let name = principal(&components, &realm);
            if !components
                .first()
                .is_some_and(|it| it.eq_ignore_ascii_case(service))
            {
                others.insert(shown(&name));
            } else if let Some(key) = Key::new(encryption_type, key) {
                keys.entry(name.to_lowercase())
                    .or_default()
                    .push(ServiceKey { version, key });
                realms.insert(realm);
            } else {
                unsupported.insert(key::type_name(encryption_type));
            }
        }

        let list =
            |names: BTreeSet<String>| names.into_iter().take(5).collect::<Vec<_>>().join(", ");
        if !keys.is_empty() {
            let realm = realms.pop_first().filter(|_| realms.is_empty());
            Ok(Self { keys, realm })
        } else if unsupported.is_empty() {
            Err(format!(
                "the keytab has no key for {service}/HOST, but for [{}]: add one, or change \
                 kerberos.service_name",
                list(others)
            ))
        } else {
            Err(format!(
                "the keys of {service} have only unsupported encryption types ({}): add keys of {}",
                list(unsupported),
                key::SUPPORTED
            ))
        }
    }

    pub(super) fn keys_of(&self, principal: &str) -> &[ServiceKey] {
        self.keys
            .get(&principal.to_lowercase())
            .map_or(&[], Vec::as_slice)
    }
}

fn entries(mut bytes: &[u8]) -> Option<Vec<Entry<'_>>> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let size = i32::from_be_bytes(take(&mut bytes)?);
        let record = bytes.split_off(..usize::try_from(size.unsigned_abs()).ok()?)?;
        match size {
            0 => break,
            // A deleted entry leaves a hole.
            ..0 => {}
            _ => entries.push(entry(record)?),
        }
    }
    Some(entries)
}

fn entry(mut bytes: &[u8]) -> Option<Entry<'_>> {
    let bytes = &mut bytes;
    let text = |bytes: &mut &[u8]| Some(String::from_utf8_lossy(counted(bytes)?).into_owned());
    let count = u16::from_be_bytes(take(bytes)?);
    let realm = text(bytes)?;
    let components = (0..count).map(|_| text(bytes)).collect::<Option<_>>()?;
    // The name type and the time of the export come before the low byte of the key version.
    let [.., short_version] = take::<9>(bytes)?;
    let encryption_type = i16::from_be_bytes(take(bytes)?).into();
    let key = counted(bytes)?;
    let version = take(bytes).map(u32::from_be_bytes).filter(|it| *it != 0);
    let version = version.unwrap_or(short_version.into());
    Some(Entry {
        components,
        realm,
        version,
        encryption_type,
        key,
    })
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_be_bytes(take(bytes)?);
    bytes.split_off(..usize::from(length))
}
