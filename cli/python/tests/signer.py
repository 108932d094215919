"""Signs requests as the joule program does."""

import hashlib

# A test needs no secret key, so two known primes will do.
PRIMES = 2**1279 - 1, 2**769 - 279
MODULUS = PRIMES[0] * PRIMES[1]


def signature(request: bytes) -> str:
    digest = bytes.fromhex("003031300d060960864801650304020105000420") + hashlib.sha256(request).digest()
    message = int.from_bytes(b"\1" + digest.rjust(254, b"\xff"), "big")
    return f"{pow(message, pow(65537, -1, (PRIMES[0] - 1) * (PRIMES[1] - 1)), MODULUS):0512x}"
