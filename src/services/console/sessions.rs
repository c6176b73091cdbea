//! The sessions of signed-in users and their broker connections. Sessions are kept only in memory,
//! so a restart ends them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_client::{Client, Login};
use subtle::ConstantTimeEq;
use tokio::time::Instant;

/// How long broker connections are reused. After that the console reconnects, so the brokers check
/// the password again.
pub(super) const CLIENT_TTL: Duration = Duration::from_secs(60);
/// A page uses at most two clients at a time.
const IDLE_CLIENTS_MAX: usize = 2;
const SESSION_TTL: Duration = Duration::from_secs(8 * 3600);
const SESSIONS_MAX: usize = 256;
/// The maximum number of sessions per user. At this limit the user's own oldest session is evicted,
/// so that one user cannot evict the sessions of others.
const SESSIONS_PER_USER_MAX: usize = 16;

/// Returns 256 random bits, encoded for use in a cookie or URL.
pub(super) fn secret() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// The session of one signed-in user, or a session shared by anonymous users.
pub(super) struct Session {
    pub(super) login: Option<Login>,
    /// The CSRF token that this session's forms must include.
    pub(super) token: String,
    began: Instant,
    /// The cached clients that no request is using, each with the time at which it connected.
    idle: RefCell<Vec<(Client, Instant)>>,
}

impl Session {
    pub(super) fn new(login: Option<Login>) -> Rc<Self> {
        Rc::new(Self {
            login,
            token: secret(),
            began: Instant::now(),
            idle: RefCell::default(),
        })
    }

    pub(super) fn has_token(&self, token: &str) -> bool {
        self.token.as_bytes().ct_eq(token.as_bytes()).into()
    }

    pub(super) fn take_client(&self) -> Option<(Client, Instant)> {
        self.sweep();
        self.idle.borrow_mut().pop()
    }

    pub(super) fn keep_client(&self, client: Client, connected: Instant) {
        let mut idle = self.idle.borrow_mut();
        if idle.len() < IDLE_CLIENTS_MAX {
            idle.push((client, connected));
        }
    }

    /// Returns the end of the user's name, which is the same for all users of a tenant.
    fn domain(&self) -> &str {
        let user = self.login.as_ref().and_then(|it| it.user.rsplit_once('@'));
        user.map_or("", |it| it.1)
    }

    /// Closes the cached clients that have expired.
    pub(super) fn sweep(&self) {
        self.idle
            .borrow_mut()
            .retain(|(_, connected)| connected.elapsed() < CLIENT_TTL);
    }

    /// Returns the key for the per-user session limit. The console does not know which user a
    /// bearer token belongs to, so each token counts as a separate user.
    fn user(&self) -> Option<&str> {
        self.login.as_ref().map(|login| {
            if login.user.is_empty() {
                &*login.secret
            } else {
                &*login.user
            }
        })
    }
}

/// The active sessions, keyed by cookie value.
#[derive(Default)]
pub(super) struct Sessions(RefCell<BTreeMap<String, Rc<Session>>>);

impl Sessions {
    /// Starts a session and returns its cookie value.
    pub(super) fn begin(&self, login: Login) -> String {
        let (session, cookie, mut all) = (Session::new(Some(login)), secret(), self.0.borrow_mut());
        let has_too_many = all
            .values()
            .filter(|other| other.user() == session.user())
            .count()
            >= SESSIONS_PER_USER_MAX;
        if has_too_many || all.len() >= SESSIONS_MAX {
            // The tenant with the most sessions gives one up, so that none can sign the others out.
            let mut counts = BTreeMap::<_, usize>::new();
            all.values()
                .for_each(|it| *counts.entry(it.domain()).or_default() += 1);
            let largest = counts.into_iter().max_by_key(|it| it.1).map(|it| it.0);
            let among = all.iter().filter(|(_, other)| match has_too_many {
                true => other.user() == session.user(),
                false => Some(other.domain()) == largest,
            });
            let oldest = among
                .min_by_key(|(_, other)| other.began)
                .map(|(cookie, _)| cookie.clone());
            all.remove(&oldest.unwrap_or_default());
        }
        all.insert(cookie.clone(), session);
        cookie
    }

    pub(super) fn find(&self, cookie: &str) -> Option<Rc<Session>> {
        self.0
            .borrow()
            .get(cookie)
            .filter(|session| session.began.elapsed() < SESSION_TTL)
            .cloned()
    }

    pub(super) fn end(&self, session: &Rc<Session>) {
        self.0
            .borrow_mut()
            .retain(|_, other| !Rc::ptr_eq(other, session));
    }

    /// Removes expired sessions, and with them their passwords.
    pub(super) fn sweep(&self) {
        let mut all = self.0.borrow_mut();
        all.retain(|_, session| session.began.elapsed() < SESSION_TTL);
        all.values().for_each(|session| session.sweep());
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::Mechanism;

    use super::*;

    fn login(user: &str) -> Login {
        Login {
            mechanism: Mechanism::Plain,
            user: user.to_owned(),
            secret: String::new(),
            token_file: None,
        }
    }

    #[test]
    fn logins_with_one_token_do_not_evict_sessions_of_another_token() {
        let (sessions, token) = (Sessions::default(), |secret: &str| Login {
            secret: secret.to_owned(),
            ..login("")
        });
        let ann = sessions.begin(token("ann's"));
        (0..2 * SESSIONS_PER_USER_MAX).for_each(|_| drop(sessions.begin(token("bob's"))));
        assert!(sessions.find(&ann).is_some());
    }

    #[test]
    fn repeated_logins_evict_only_that_users_sessions() {
        let sessions = Sessions::default();
        let ann = sessions.begin(login("ann"));
        let cookies: Vec<String> = (0..2 * SESSIONS_MAX)
            .map(|_| sessions.begin(login("bob")))
            .collect();
        assert_eq!(
            cookies
                .iter()
                .filter_map(|cookie| sessions.find(cookie))
                .count(),
            SESSIONS_PER_USER_MAX
        );
        sessions.end(&sessions.find(&ann).unwrap());
        assert!(sessions.find(&ann).is_none());
        (0..2 * SESSIONS_MAX).for_each(|number| drop(sessions.begin(login(&number.to_string()))));
        assert_eq!(sessions.0.borrow().len(), SESSIONS_MAX);
    }
}
