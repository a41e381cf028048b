"""TLS certificates for servers on 127.0.0.1."""

from datetime import datetime, timedelta, timezone
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat


def write_certificates(folder: Path) -> None:
    """Create a certificate authority, and a certificate for both server and client."""
    authority, store = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    now = datetime.now(timezone.utc)
    for name, key, extension in (
        ("ca", authority, x509.BasicConstraints(ca=True, path_length=None)),
        ("cert", store, x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])),
    ):
        subject, issuer = (x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)]) for text in (name, "ca"))
        number, day = x509.random_serial_number(), timedelta(days=1)
        builder = x509.CertificateBuilder(issuer, subject, key.public_key(), number, now - day, now + day)
        certificate = builder.add_extension(extension, critical=True).sign(authority, hashes.SHA256())
        (folder / f"{name}.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
    (folder / "key.pem").write_bytes(store.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
