"""The data of a TLS Secret."""

import base64


def data(certificate: bytes, key: bytes) -> dict[str, str]:
    return {"tls.crt": base64.b64encode(certificate).decode(), "tls.key": base64.b64encode(key).decode()}
