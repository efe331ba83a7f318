"""Authenticated encryption of a store's records and pages.

A message is a salt, and then its AES-256-GCM ciphertext. HKDF-SHA256 derives the message's
own key and nonce from the salt. There is no counter that a copy, a restore or a fork could repeat,
and GCM's limit on the messages under one key does not apply. The salt is a keyed hash of random
bytes and the message, since a machine that is restored with its memory may repeat random bytes.
"""

from hashlib import sha256

from concur.errors import BadInput
from concur.honu import identity

KEY_BYTES = 32
SALT_BYTES = 24
NONCE_BYTES = 12
DIGEST_BYTES = 16


class Cipher:
    """Encrypts under `key`, which is `KEY_BYTES` random bytes. Any thread may use it."""

    def __init__(self, key: bytes) -> None:
        # Imported here, so that an unencrypted store does not load the library.
        try:
            from cryptography.exceptions import InvalidTag
            from cryptography.hazmat.primitives.ciphers.aead import AESGCM
            from cryptography.hazmat.primitives.hashes import SHA256
            from cryptography.hazmat.primitives.kdf.hkdf import HKDF
        except ImportError as error:
            raise BadInput(f"encryption: {error}; install the package cryptography") from None

        def derive(purpose: bytes, size: int) -> bytes:
            return HKDF(SHA256(), size, b"honu", purpose).derive(key)

        self.key = key
        self._derive = derive
        self._aead = AESGCM
        self._invalid = InvalidTag

    def encrypt(self, data: bytes, context: bytes) -> bytes:
        """Return a message that decrypts only with the same `context`."""
        random = bytes.fromhex(identity.host.random_hex(SALT_BYTES))
        salt = self._derive(b"salt " + random + sha256(data).digest() + context, SALT_BYTES)
        key, nonce = self._key_and_nonce(salt)
        return salt + self._aead(key).encrypt(nonce, data, context)

    def decrypt(self, message: bytes, context: bytes) -> bytes | None:
        """Return the data of `message`, or None if it is not authentic."""
        key, nonce = self._key_and_nonce(message[:SALT_BYTES])
        try:
            return self._aead(key).decrypt(nonce, message[SALT_BYTES:], context)
        except self._invalid:
            return None

    def digest(self, data: bytes) -> bytes:
        """Return a keyed hash of `data`."""
        return self._derive(b"digest " + data, DIGEST_BYTES)

    def fingerprint(self) -> bytes:
        """Return a value that identifies the key, and does not reveal it."""
        return self._derive(b"fingerprint", DIGEST_BYTES)

    def _key_and_nonce(self, salt: bytes) -> tuple[bytes, bytes]:
        derived = self._derive(b"message " + salt, KEY_BYTES + NONCE_BYTES)
        return derived[:KEY_BYTES], derived[KEY_BYTES:]
