"""Certificates, tokens and the kubeconfig of the control plane."""

import base64
import subprocess
from pathlib import Path

_SERVER_NAMES = "DNS:localhost,DNS:kubernetes.default.svc,IP:127.0.0.1,IP:10.0.0.1"
_CERTIFICATES = {
    "server": ("/CN=kube-apiserver", f"subjectAltName={_SERVER_NAMES}\nextendedKeyUsage=serverAuth"),
    "admin": ("/O=system:masters/CN=admin", "extendedKeyUsage=clientAuth"),
}
_KUBECONFIG = """\
apiVersion: v1
kind: Config
clusters: [{{name: real, cluster: {{server: "{url}", certificate-authority-data: {ca}}}}}]
users:
- {{name: admin, user: {{client-certificate-data: {certificate}, client-key-data: {key}}}}}
- {{name: admin-token, user: {{token: admin-token}}}}
- {{name: viewer-token, user: {{token: viewer-token}}}}
contexts:
- {{name: admin, context: {{cluster: real, user: admin}}}}
- {{name: admin-token, context: {{cluster: real, user: admin-token}}}}
- {{name: viewer-token, context: {{cluster: real, user: viewer-token}}}}
current-context: admin
"""


def create_pki(pki: Path) -> None:
    """Keeps what is there: tests rotate these files between two starts."""
    if (pki / "tokens.csv").exists():
        return
    pki.mkdir(mode=0o700, exist_ok=True)

    def openssl(arguments: str) -> None:
        subprocess.run(["openssl", *arguments.split()], cwd=pki, check=True, capture_output=True)

    for name in ("ca", *_CERTIFICATES):
        openssl(f"ecparam -name prime256v1 -genkey -noout -out {name}.key")
    usage = "keyUsage=critical,keyCertSign,digitalSignature"
    openssl(f"req -x509 -new -key ca.key -days 3650 -subj /CN=test-ca -addext {usage} -out ca.crt")
    for name, (subject, extensions) in _CERTIFICATES.items():
        (pki / f"{name}.ext").write_text(f"{extensions}\nauthorityKeyIdentifier=keyid\n")
        openssl(f"req -new -key {name}.key -subj {subject} -out {name}.csr")
        signed = "-CA ca.crt -CAkey ca.key -CAcreateserial -days 3650"
        openssl(f"x509 -req -in {name}.csr {signed} -extfile {name}.ext -out {name}.crt")
    openssl("genrsa -out sa.key 2048")
    (pki / "tokens.csv").write_text('admin-token,admin,1,"system:masters"\nviewer-token,viewer,2,"viewers"\n')


def write_kubeconfig(file: Path, url: str, pki: Path) -> None:
    """Its contexts: `admin` (a client certificate), `admin-token`, and `viewer-token`, which has no rights."""
    ca, certificate, key = (
        base64.b64encode((pki / name).read_bytes()).decode() for name in ("ca.crt", "admin.crt", "admin.key")
    )
    text = _KUBECONFIG.format(url=url, ca=ca, certificate=certificate, key=key)
    if not file.exists() or file.read_text() != text:  # others may be reading it during a restart
        file.touch(mode=0o600)
        file.write_text(text)
