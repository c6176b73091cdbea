"""Certificate recipes as operators type them.

Each is a shell script that leaves `tls.crt`, `tls.key` and `ca.crt` (what peers trust) in its directory. OpenSSL-based
clients need the leaf first, so a recipe with another order also leaves `leaf-first.crt` for them.
"""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness import programs
from node import BROKER_NAME
from pki import Files

PRELUDE = rf"""
SAN=DNS:localhost,IP:127.0.0.1,DNS:{BROKER_NAME}
P256="ec -pkeyopt ec_paramgen_curve:P-256"
P384="ec -pkeyopt ec_paramgen_curve:P-384"
P521="ec -pkeyopt ec_paramgen_curve:P-521"
printf '[req]\ndistinguished_name=dn\n[dn]\n' > bare.cnf

# root KEY [OPTION...]
root() {{ openssl req -x509 -newkey $1 -nodes -keyout ca.key -out ca.crt -subj /CN=root -days 30 "${{@:2}}"; }}
# request [KEY]: for a new key, or for the existing tls.key
request() {{
  if [ $# = 1 ]; then set -- -newkey $1 -nodes -keyout tls.key; else set -- -key tls.key; fi
  openssl req -new "$@" -subj "${{SUBJECT:-/O=Shop/CN=localhost}}" -out tls.csr
}}
# sign [OPTION...]: with the extensions in EXT
EXT="subjectAltName=$SAN"
sign() {{
  openssl x509 -req -in tls.csr -CA ${{ISSUER:-ca}}.crt -CAkey ${{ISSUER:-ca}}.key -CAcreateserial -days 30 \
    -extfile <(printf "$EXT") -out tls.crt "$@"
}}
# intermediate NAME ISSUER
intermediate() {{
  openssl req -x509 -newkey $P256 -nodes -keyout $1.key -out $1.crt -subj /CN=$1 -days 30 -CA $2.crt -CAkey $2.key
}}
chain() {{ root "$P256"; intermediate upper ca; intermediate lower upper; request "$P256"; ISSUER=lower sign; }}
self_signed() {{
  openssl req -x509 -newkey $1 -nodes -keyout tls.key -out tls.crt -subj /CN=localhost -days 30 "${{@:2}}"
  cp tls.crt ca.crt
}}
# v1 CSR OUT KEY [ISSUER]. Since OpenSSL 3.2, only `req -x509v1` writes version 1.
v1() {{
  if [[ $(openssl req -help 2>&1) == *-x509v1* ]]; then
    if [ $# = 4 ]; then signer="-CA $4 -CAkey $3"; else signer="-key $3"; fi
    openssl req -x509v1 -config bare.cnf -in $1 $signer -days 30 -out $2
  else
    if [ $# = 4 ]; then signer="-CA $4 -CAkey $3 -CAcreateserial"; else signer="-signkey $3"; fi
    openssl x509 -req -in $1 $signer -days 30 -out $2
  fi
  shows $2 'Version: 1'
}}
# These two fail if a tool's defaults have changed, and the recipe no longer tests what its name says.
shows() {{ [[ $(openssl x509 -in $1 -noout -text) == *"$2"* ]] || {{ echo "$1 lacks $2" >&2; false; }}; }}
contains() {{ grep -q -- "$2" $1 || {{ echo "$1 lacks $2" >&2; false; }}; }}

keytool() {{ command keytool -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -noprompt -storepass changeit "$@"; }}
genkeypair() {{ keytool -genkeypair -keystore keystore.p12 -alias own -dname CN=localhost,O=Shop -validity 30 "$@"; }}
convert_keystore() {{
  openssl pkcs12 -in keystore.p12 -password pass:changeit -nodes -out tls.crt
  contains tls.crt 'Bag Attributes'
  cp tls.crt tls.key
}}
convert_truststore() {{
  keytool -importcert -keystore truststore.p12 -alias trusted -file $1
  openssl pkcs12 -in truststore.p12 -password pass:changeit -nokeys -out ca.crt
  contains ca.crt 'Bag Attributes'
}}

# cfssl_pair KEY
cfssl_pair() {{
  echo '{{"CN": "root", "key": '"$1"'}}' | cfssl gencert -initca - | cfssljson -bare ca
  echo '{{"CN": "localhost", "hosts": ["localhost", "127.0.0.1", "{BROKER_NAME}"], "key": '"$1"'}}' |
    cfssl gencert -ca ca.pem -ca-key ca-key.pem - | cfssljson -bare tls
  mv ca.pem ca.crt; mv tls.pem tls.crt; mv tls-key.pem tls.key
}}

self_sign() {{
  openssl x509 -req -in tls.csr -signkey tls.key -days 30 -extfile <(printf "$EXT") -out tls.crt
  cp tls.crt ca.crt
}}
# cert-manager's defaults: no subject, hence a critical subjectAltName, and no extended key usage.
cert_manager() {{
  SUBJECT=/ request
  EXT="keyUsage=critical,digitalSignature,keyEncipherment\nbasicConstraints=critical,CA:FALSE\n"
  EXT+="subjectAltName=critical,$SAN\nsubjectKeyIdentifier=none"
}}
"""


@dataclass(frozen=True)
class Recipe:
    name: str
    script: str
    has_san: bool = True
    """Without a subjectAltName, a certificate cannot carry `cluster.tls_name`."""
    cause: str | None = None
    """For an unsupported recipe, the word that its errors must contain."""
    in_own_key: bool = True
    """False if the cause lies with the issuer, so that only the side that verifies the certificate must notice it."""
    sent_by_clients: bool = True
    """False if a client cannot send the certificate at all, so that the broker cannot know the cause."""

    def make(self, directory: Path, rsa_keys: Path) -> Files:
        directory.mkdir()
        command = ["bash", "-e", "-o", "pipefail", "-c", PRELUDE + self.script]
        variables = {**os.environ, "RSA": str(rsa_keys)}
        done = subprocess.run(
            command, cwd=directory, env=variables, stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        if done.returncode != 0:
            raise RuntimeError(f"the recipe {self.name!r} failed: {done.stderr.decode(errors='replace')[-1000:]}")
        return Files(directory / "tls.crt", directory / "tls.key", directory / "ca.crt")


def prepare(home: Path) -> Path:
    """Install the tools, and generate the two RSA keys that recipes share, because each takes a while."""
    programs.apt("golang-cfssl", "cfssl")
    for key in ("ca.key", "tls.key"):
        subprocess.run([programs.apt("openssl", "openssl"), "genrsa", "-out", home / key, "2048"], check=True)
    return home


RSA_ROOT = "cp $RSA/*.key .; openssl req -new -x509 -key ca.key -out ca.crt -subj /CN=root -days 30"
PSS = "-sigopt rsa_padding_mode:pss"
PKCS1_KEY = "openssl rsa -in $RSA/tls.key -traditional -out tls.key; contains tls.key 'BEGIN RSA PRIVATE KEY'"
KEYTOOL_SAN = f"-ext SAN=dns:localhost,ip:127.0.0.1,dns:{BROKER_NAME}"
KEYTOOL_PINNED = "convert_keystore; openssl x509 -in tls.crt -out own.crt; convert_truststore own.crt"

SUPPORTED = [
    Recipe("openssl: RSA, PKCS#8 key", f"{RSA_ROOT}; request; sign; contains tls.key 'BEGIN PRIVATE KEY'"),
    Recipe("openssl: RSA, PKCS#1 key", f"{RSA_ROOT}; {PKCS1_KEY}; request; sign"),
    Recipe("openssl: P-256, PKCS#8 key", 'root "$P256"; request "$P256"; sign'),
    Recipe("openssl: P-384", 'root "$P384" -sha384; request "$P384"; sign -sha384'),
    Recipe("openssl: P-384 with SHA-256", 'root "$P384"; request "$P384"; sign -sha256'),
    Recipe("openssl: Ed25519", "root ed25519; request ed25519; sign"),
    Recipe(
        "openssl: RSA-PSS signature, salt as long as the digest",
        f"{RSA_ROOT}; request; sign {PSS} -sigopt rsa_pss_saltlen:digest; shows tls.crt rsassaPss",
    ),
    Recipe("openssl: root that signed itself with SHA-1", f"{RSA_ROOT} -sha1; request; sign"),
    Recipe(
        "openssl: SEC1 key with EC PARAMETERS",
        """root "$P256"; openssl ecparam -name prime256v1 -genkey -out tls.key; request; sign
        contains tls.key 'BEGIN EC PARAMETERS'""",
    ),
    Recipe(
        "openssl: SEC1 key",
        """root "$P256"; openssl ecparam -name prime256v1 -genkey -noout -out tls.key; request; sign
        contains tls.key 'BEGIN EC PRIVATE KEY'""",
    ),
    Recipe(
        "openssl: SEC1 key without its public key",
        'root "$P256"; request "$P256"; sign; openssl ec -in tls.key -no_public -out short.key; mv short.key tls.key',
    ),
    Recipe(
        "openssl: PKCS#8 P-384 key without its public key",
        """root "$P256"; request "$P384"; sign; openssl ec -in tls.key -no_public -out short.key
        openssl pkcs8 -topk8 -nocrypt -in short.key -out tls.key""",
    ),
    Recipe("openssl: X.509 v1 leaf", 'root "$P256"; request "$P256"; v1 tls.csr tls.crt ca.key ca.crt', has_san=False),
    Recipe(
        "openssl: X.509 v1 root",
        """openssl req -new -newkey $P256 -nodes -keyout ca.key -subj /CN=root -out ca.csr
        v1 ca.csr ca.crt ca.key; request "$P256"; sign""",
    ),
    Recipe(
        "openssl: X.509 v1, self-signed",
        'request "$P256"; v1 tls.csr tls.crt tls.key; cp tls.crt ca.crt',
        has_san=False,
    ),
    Recipe(
        "openssl: X.509 v3 with only a CN",
        'root "$P256"; request "$P256"; EXT=basicConstraints=CA:FALSE sign',
        has_san=False,
    ),
    Recipe(
        "openssl: self-signed, `CA:TRUE`",
        'self_signed "$P256" -addext subjectAltName=$SAN; shows tls.crt CA:TRUE',
    ),
    Recipe(
        "openssl: self-signed, `CA:FALSE`",
        'self_signed "$P256" -config bare.cnf -addext subjectAltName=$SAN -addext basicConstraints=critical,CA:FALSE',
    ),
    Recipe(
        "openssl: `TRUSTED CERTIFICATE`",
        """root "$P256"; request "$P256"; sign -trustout
        openssl x509 -in ca.crt -addtrust serverAuth -addtrust clientAuth -setalias root -out trusted.crt
        mv trusted.crt ca.crt; contains ca.crt 'BEGIN TRUSTED'; contains tls.crt 'BEGIN TRUSTED'""",
    ),
    Recipe("openssl: chain with its root", "chain; cat lower.crt upper.crt ca.crt >> tls.crt"),
    Recipe(
        "openssl: chain in reverse order",
        """chain; mv tls.crt leaf.crt; cat ca.crt upper.crt lower.crt leaf.crt > tls.crt
        cat leaf.crt ca.crt upper.crt lower.crt > leaf-first.crt""",
    ),
    Recipe(
        "openssl: chain with the leaf in the middle",
        """chain; mv tls.crt leaf.crt; cat lower.crt leaf.crt upper.crt > tls.crt
        cat leaf.crt upper.crt lower.crt > leaf-first.crt""",
    ),
    Recipe(
        "openssl: key and chain in one file",
        "chain; cat tls.crt lower.crt upper.crt >> tls.key; ln -sf tls.key tls.crt",
    ),
    Recipe(
        "keytool: self-signed RSA, converted keystore and trust store",
        f"genkeypair -keyalg RSA -keysize 2048 {KEYTOOL_SAN}; {KEYTOOL_PINNED}",
    ),
    Recipe(
        "keytool: self-signed EC with only a CN",
        "genkeypair -keyalg EC; convert_keystore; openssl x509 -in tls.crt -out ca.crt",
        has_san=False,
    ),
    Recipe(
        "keytool: EC signed by a CA, converted keystore and trust store",
        f"""root "$P256"; genkeypair -keyalg EC {KEYTOOL_SAN}
        keytool -certreq -keystore keystore.p12 -alias own -file tls.csr; sign; cat ca.crt >> tls.crt
        keytool -importcert -keystore keystore.p12 -alias own -file tls.crt
        convert_keystore; mv ca.crt root.crt; convert_truststore root.crt""",
    ),
    Recipe(
        "keytool and openssl as in the Kafka and Confluent docs: RSA, X.509 v1, only a CN",
        f"""{RSA_ROOT}; genkeypair -keyalg RSA -keysize 2048
        keytool -certreq -keystore keystore.p12 -alias own -file tls.csr; v1 tls.csr tls.crt ca.key ca.crt
        cat ca.crt >> tls.crt; keytool -importcert -keystore keystore.p12 -alias own -file tls.crt; convert_keystore""",
        has_san=False,
    ),
    Recipe("cfssl: ECDSA", """cfssl_pair '{"algo": "ecdsa", "size": 256}'"""),
    Recipe("cfssl: RSA", """cfssl_pair '{"algo": "rsa", "size": 2048}'"""),
    # cert-manager's own package would bring Kubernetes' client libraries, which take minutes to compile.
    Recipe(
        "cert-manager's format, made with openssl: CA issuer, empty subject, PKCS#1 key",
        f"{RSA_ROOT}; {PKCS1_KEY}; cert_manager; sign",
    ),
    Recipe(
        "cert-manager's format, made with openssl: SelfSigned issuer, empty subject",
        f"{PKCS1_KEY}; cert_manager; self_sign",
    ),
]

ENCRYPT = 'root "$P256"; request "$P256"; sign; mv tls.key plain.key; openssl {} -in plain.key -out tls.key {}'
UNSUPPORTED = [
    Recipe("openssl: P-521 key", 'root "$P256"; request "$P521"; sign', cause="P-521", sent_by_clients=False),
    Recipe("openssl: CA with a P-521 key", 'root "$P521"; request "$P256"; sign', cause="P-521", in_own_key=False),
    Recipe("openssl: RSA-1024 key", 'root "$P256"; request rsa:1024; sign', cause="2048"),
    Recipe("openssl: CA with an RSA-1024 key", 'root rsa:1024; request "$P256"; sign', cause="2048", in_own_key=False),
    Recipe(
        "keytool: DSA key",
        f"""root "$P256"; genkeypair -keyalg DSA -keysize 2048 {KEYTOOL_SAN}; convert_keystore
        openssl pkey -in tls.crt -out tls.key; request; sign""",
        cause="DSA",
        sent_by_clients=False,
    ),
    Recipe("openssl: SHA-1 signature", f"{RSA_ROOT}; request; sign -sha1", cause="SHA-1", in_own_key=False),
    Recipe(
        "openssl: ECDSA signature with SHA-512",
        'root "$P384" -sha512; request "$P384"; sign -sha512',
        cause="SHA-512",
        in_own_key=False,
    ),
    Recipe(
        "openssl: RSA-PSS signature, longest salt",
        f"{RSA_ROOT}; request; sign {PSS} -sigopt rsa_pss_saltlen:max; shows tls.crt rsassaPss",
        cause="rsa_pss_saltlen",
        in_own_key=False,
    ),
    Recipe("openssl: encrypted PKCS#8 key", ENCRYPT.format("pkey", "-aes256 -passout pass:secret"), cause="encrypted"),
    Recipe("openssl: encrypted SEC1 key", ENCRYPT.format("ec", "-aes256 -passout pass:secret"), cause="encrypted"),
]
