//! Verifies a client's ticket and authenticator (RFC 4120, section 3.2), and builds the reply.

use ottla_base::ids::Timestamp;
use ottla_base::printable::shown;
use picky_asn1::wrapper::{OctetStringAsn1, Optional};
use picky_krb::constants::key_usages::{AP_REP_ENC, AP_REQ_AUTHENTICATOR, TICKET_REP};
use picky_krb::data_types::{
    Authenticator, AuthenticatorInner, AuthorizationData, EncApRepPart, EncApRepPartInner,
    EncTicketPart, EncTicketPartInner, EncryptedData, EncryptionKey, KerberosTime, Microseconds,
    PrincipalName, TicketInner,
};
use picky_krb::messages::{ApRep, ApRepInner, ApReq};

use super::der::{self, integer, number, text};
use super::key::{self, Key};
use super::keytab::{Keytab, ServiceKey, principal};

/// The tag of a context token, and the OID of the Kerberos V5 mechanism (RFC 4121, section 4.1).
const CONTEXT_TOKEN: u8 = 0x60;
const MECHANISM: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const AP_REQ_ID: &[u8] = &[1, 0];
const AP_REP_ID: &[u8] = &[2, 0];
const PROTOCOL_VERSION: u32 = 5;
const AP_REQ: i64 = 14;
const AP_REP: u32 = 15;
/// The type of the checksum that carries the context flags (RFC 4121, section 4.1.1).
const GSS_CHECKSUM: i64 = 0x8003;
const MUTUAL_FLAG: u8 = 2;
/// Bit numbers of ticket flags.
const INVALID: usize = 7;
const TRANSITED_POLICY_CHECKED: usize = 12;
const ANONYMOUS: usize = 16;
/// The authorization data that may be ignored: AD-IF-RELEVANT, AD-KDCIssued and the Windows PAC.
const IGNORABLE_DATA: [i64; 3] = [1, 4, 128];
/// How much of a name that anyone can send is quoted in an error.
const QUOTED_BYTES_MAX: usize = 200;
/// The number of keys that are tried. Active Directory's key versions often differ from a keytab's.
const KEYS_TRIED_MAX: usize = 4;

const MALFORMED: &str = "the message is not a Kerberos V5 AP-REQ";

/// A client whose ticket and authenticator are valid, unless they are a replay.
pub(super) struct Client {
    pub(super) components: Vec<String>,
    pub(super) realm: String,
    pub(super) is_mutual: bool,
    /// The authenticator's time, and the checksum of its ciphertext, which identify it.
    pub(super) time_ms: i64,
    pub(super) checksum: [u8; 12],
    /// The client's subkey, or else the session key.
    pub(super) key: Key,
    pub(super) sequence: u32,
    session_key: Key,
    time: (KerberosTime, Microseconds),
}

/// Verifies a client's initial context token. The error says what to fix.
pub(super) fn verify(
    token: &[u8],
    keytab: &Keytab,
    now: Timestamp,
    skew_ms: i64,
) -> Result<Client, String> {
    let request = match der::split(token) {
        Some((CONTEXT_TOKEN, contents, [])) => contents.strip_prefix(MECHANISM),
        _ => None,
    };
    let request = request.and_then(|it| der::decode::<ApReq>(it.strip_prefix(AP_REQ_ID)?));
    let request = request.ok_or(MALFORMED)?.0;
    let versions = [&request.pvno.0, &request.ticket.0.0.tkt_vno.0].map(number);
    if versions != [i64::from(PROTOCOL_VERSION); 2] || number(&request.msg_type.0) != AP_REQ {
        return Err(MALFORMED.to_owned());
    }

    let ticket = decrypt_ticket(&request.ticket.0.0, keytab)?;
    let session_key = supported(&ticket.key.0, "session key")?;
    let ciphertext = &request.authenticator.0.cipher.0.0;
    let authenticator = session_key.decrypt(AP_REQ_AUTHENTICATOR, ciphertext);
    let authenticator =
        authenticator.ok_or("the authenticator was altered, or is for another ticket")?;
    let authenticator = der::decode::<Authenticator>(&authenticator)
        .ok_or(MALFORMED)?
        .0;

    let (names, realm) = (components(&ticket.cname.0), text(&ticket.crealm.0));
    if components(&authenticator.cname.0) != names || text(&authenticator.crealm.0) != realm {
        return Err("the authenticator and the ticket name different clients".to_owned());
    }
    let microseconds = number(&authenticator.cusec.0).clamp(0, 999_999);
    let time_ms = milliseconds(&authenticator.ctime.0)? + microseconds / 1000;
    check_times(&ticket, time_ms, now.0, skew_ms)?;
    check_restrictions(&ticket, &authenticator)?;

    let checksum = authenticator
        .cksum
        .0
        .as_ref()
        .filter(|it| number(&it.0.cksumtype.0) == GSS_CHECKSUM);
    let checksum = checksum.and_then(|it| it.0.checksum.0.0.first_chunk::<24>());
    // The length of the channel bindings' hash, which SASL does not use, and the flags.
    let Some([16, 0, 0, 0, .., flags, _, _, _]) = checksum else {
        return Err("the authenticator has no GSS-API checksum".to_owned());
    };
    let subkey = authenticator
        .subkey
        .0
        .as_ref()
        .map(|it| supported(&it.0, "subkey"));
    let sequence = authenticator
        .seq_number
        .0
        .as_ref()
        .map_or(0, |it| number(&it.0));
    Ok(Client {
        components: names,
        realm,
        is_mutual: flags & MUTUAL_FLAG != 0,
        time_ms,
        checksum: *ciphertext.last_chunk().ok_or(MALFORMED)?,
        key: subkey.transpose()?.unwrap_or_else(|| session_key.clone()),
        // Some clients encode the number as a signed one.
        sequence: u32::try_from(sequence & i64::from(u32::MAX)).expect("it was masked"),
        session_key,
        time: (authenticator.ctime.0, authenticator.cusec.0),
    })
}

fn components(name: &PrincipalName) -> Vec<String> {
    name.name_string.0.0.iter().map(text).collect()
}

fn unsupported(what: &str, encryption_type: i64) -> String {
    format!(
        "the {what} has the unsupported encryption type {}: let the KDC use {} for this service",
        key::type_name(encryption_type),
        key::SUPPORTED
    )
}

fn supported(key: &EncryptionKey, what: &str) -> Result<Key, String> {
    let encryption_type = number(&key.key_type.0);
    Key::new(encryption_type, &key.key_value.0.0).ok_or_else(|| unsupported(what, encryption_type))
}

fn decrypt_ticket(ticket: &TicketInner, keytab: &Keytab) -> Result<EncTicketPartInner, String> {
    let service = principal(&components(&ticket.sname.0), &text(&ticket.realm.0));
    let (keys, service) = (
        keytab.keys_of(&service),
        shown(&service[..service.floor_char_boundary(QUOTED_BYTES_MAX)]),
    );
    if keys.is_empty() {
        return Err(format!(
            "the ticket is for another service, {service}: check that the client's \
             sasl.kerberos.service.name equals kerberos.service_name, and that kerberos.keytab has \
             a key for this host name"
        ));
    }
    let EncryptedData {
        etype,
        kvno,
        cipher,
    } = &ticket.enc_part.0;
    let (encryption_type, version) = (number(&etype.0), kvno.0.as_ref().map(|it| number(&it.0)));
    if !key::is_supported(encryption_type) {
        return Err(unsupported("ticket", encryption_type));
    }

    let has_version =
        |it: &ServiceKey| version.is_none_or(|version| version == i64::from(it.version));
    let has_type = |it: &&ServiceKey| encryption_type == i64::from(it.key.encryption_type());
    let mut candidates: Vec<_> = keys.iter().filter(has_type).collect();
    candidates.sort_by_key(|it| (!has_version(it), std::cmp::Reverse(it.version)));
    for candidate in candidates.iter().take(KEYS_TRIED_MAX) {
        if let Some(plaintext) = candidate.key.decrypt(TICKET_REP, &cipher.0.0) {
            let ticket = der::decode::<EncTicketPart>(&plaintext).ok_or(MALFORMED)?;
            return Ok(ticket.0);
        }
    }

    let newest = keys
        .iter()
        .map(|it| i64::from(it.version))
        .max()
        .unwrap_or(0);
    let version = version.unwrap_or(newest);
    Err(if version > newest {
        format!(
            "the broker's keytab is stale: the ticket for {service} needs key version {version}, \
             but its newest is {newest}; export kerberos.keytab again"
        )
    } else if candidates.first().is_some_and(|it| has_version(it)) {
        format!(
            "the ticket was altered, or the broker's keytab is stale: key version {version} of \
             {service} does not decrypt it"
        )
    } else {
        format!(
            "the broker's keytab has no {} key of version {version} for {service}: get a new \
             ticket with kinit, or export kerberos.keytab again",
            key::type_name(encryption_type)
        )
    })
}

fn milliseconds(time: &KerberosTime) -> Result<i64, &'static str> {
    let time = &time.0;
    let date =
        chrono::NaiveDate::from_ymd_opt(time.year().into(), time.month().into(), time.day().into());
    let [hour, minute, second] = [time.hour(), time.minute(), time.second()].map(u32::from);
    let moment = date.and_then(|date| date.and_hms_opt(hour, minute, second));
    Ok(moment.ok_or(MALFORMED)?.and_utc().timestamp_millis())
}

fn check_times(ticket: &EncTicketPartInner, sent: i64, now: i64, skew: i64) -> Result<(), String> {
    let too_great = |whose: &str| {
        Err(format!(
            "clock skew too great: the {whose} by more than {} s (kerberos.clock_skew_seconds); \
             synchronize the clocks",
            skew / 1000
        ))
    };
    let start = ticket
        .starttime
        .0
        .as_ref()
        .map_or(&ticket.auth_time.0, |it| &it.0);
    if sent < now - skew {
        too_great("client's clock is behind the broker's")
    } else if sent > now + skew {
        too_great("client's clock is ahead of the broker's")
    } else if milliseconds(start)? > now + skew {
        too_great("ticket is not valid yet, so the KDC's clock is ahead of the broker's")
    } else if milliseconds(&ticket.endtime.0)? < now - skew {
        Err("the ticket has expired: get a new one with kinit".to_owned())
    } else {
        Ok(())
    }
}

fn check_restrictions(
    ticket: &EncTicketPartInner,
    authenticator: &AuthenticatorInner,
) -> Result<(), &'static str> {
    // The library's own lookup panics on a short bit string.
    let flags = ticket.flags.0.0.payload_view();
    let has = |flag: usize| {
        flags
            .get(flag / 8)
            .is_some_and(|it| it & (0x80 >> (flag % 8)) != 0)
    };
    let is_ignorable = |data: &AuthorizationData| {
        data.0
            .iter()
            .all(|it| IGNORABLE_DATA.contains(&number(&it.ad_type.0)))
    };
    let of_ticket = ticket.authorization_data.0.iter().map(|it| &it.0);
    let mut data = of_ticket.chain(authenticator.authorization_data.0.iter().map(|it| &it.0));
    if number(&authenticator.authenticator_vno.0) != i64::from(PROTOCOL_VERSION) {
        Err(MALFORMED)
    } else if has(INVALID) {
        Err("the ticket is postdated and has not been validated")
    } else if has(ANONYMOUS) {
        Err("the ticket is anonymous")
    } else if !ticket.transited.0.contents.0.0.is_empty() && !has(TRANSITED_POLICY_CHECKED) {
        Err("the KDC has not checked the realms through which the ticket has passed")
    } else if !data.all(is_ignorable) {
        Err("the ticket or the authenticator has mandatory authorization data of an unknown type")
    } else {
        Ok(())
    }
}

impl Client {
    pub(super) fn principal(&self) -> String {
        principal(&self.components, &self.realm)
    }

    /// Returns the context token with the AP-REP, which announces the broker's subkey and its first
    /// sequence number.
    pub(super) fn reply(&self, subkey: &Key, sequence: u32) -> Vec<u8> {
        let subkey = EncryptionKey {
            key_type: integer(subkey.encryption_type()).into(),
            key_value: OctetStringAsn1(subkey.bytes().to_vec()).into(),
        };
        let part = EncApRepPart::from(EncApRepPartInner {
            ctime: self.time.0.clone().into(),
            cusec: self.time.1.clone().into(),
            subkey: Optional(Some(subkey.into())),
            seq_number: Optional(Some(integer(sequence).into())),
        });
        let reply = ApRep::from(ApRepInner {
            pvno: integer(PROTOCOL_VERSION).into(),
            msg_type: integer(AP_REP).into(),
            enc_part: encrypted(&self.session_key, AP_REP_ENC, &part).into(),
        });
        context_token(AP_REP_ID, &reply)
    }
}

fn encode(value: &impl serde::Serialize) -> Vec<u8> {
    picky_asn1_der::to_vec(value).expect("a Kerberos message can be encoded")
}

pub(super) fn encrypted(key: &Key, usage: i32, part: &impl serde::Serialize) -> EncryptedData {
    EncryptedData {
        etype: integer(key.encryption_type()).into(),
        kvno: Optional(None),
        cipher: OctetStringAsn1(key.encrypt(usage, &encode(part))).into(),
    }
}

pub(super) fn context_token(id: &[u8], message: &impl serde::Serialize) -> Vec<u8> {
    der::value(CONTEXT_TOKEN, &[MECHANISM, id, &encode(message)].concat())
}
