"""Two generations of certificates and signing keys, made by openssl in the directories `old` and `new`."""

import base64
import json
import ssl
import subprocess
import time
from pathlib import Path

GENERATIONS = ["old", "new"]
ROLES = ["ingester", "querier", "gateway", "compactor", "scraper", "ruler", "alertmanager"]
ISSUER = "https://issuer.invalid"


def openssl(arguments: str, given: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments.split()], input=given, capture_output=True, check=True).stdout


def create(generation: str, host: str) -> None:
    Path(generation).mkdir()
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    openssl(f"{request} -subj /CN={generation}-ca -keyout {generation}/ca.key -out {generation}/ca.crt")
    for name in [*ROLES, "peer"]:
        openssl(
            f"{request} -subj /CN={generation} -CA {generation}/ca.crt -CAkey {generation}/ca.key"
            f" -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{host},DNS:test.norn,DNS:{name}.test.norn"
            f" -keyout {generation}/{name}.key -out {generation}/{name}.crt"
        )
    openssl(f"genrsa -out {generation}/signing.key 2048")


def make_context(purpose: ssl.Purpose, own: str, trusted: list[str]) -> ssl.SSLContext:
    context = ssl.create_default_context(purpose, cadata="".join(Path(one, "ca.crt").read_text() for one in trusted))
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{own}/peer.crt", f"{own}/peer.key")
    return context


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def sign(generation: str, text: str) -> str:
    return encode(openssl(f"dgst -sha256 -sign {generation}/signing.key", text.encode()))


def find_signer(token: str) -> str:
    text, _, signature = token.rpartition(".")
    return next(generation for generation in GENERATIONS if sign(generation, text) == signature)


def make_token(generation: str) -> str:
    claims = {"iss": ISSUER, "aud": "norn", "sub": "test", "groups": ["readers"], "exp": int(time.time()) + 86400}
    text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": generation}, claims))
    return f"{text}.{sign(generation, text)}"


def describe_key(generation: str) -> dict[str, str]:
    modulus = openssl(f"rsa -in {generation}/signing.key -noout -modulus").decode().split("=")[1]
    return {"kty": "RSA", "kid": generation, "e": "AQAB", "n": encode(bytes.fromhex(modulus))}
