"""Ask the process at a peer address one question, without knowing its name or its cluster.

A `Query` takes the place of the handshake. The reply is one frame with the answer, and ends the
connection. TLS applies as it does to links.
"""

import asyncio
import os
import ssl

from concur._internal.inputs import ANSWER_BYTES_MAX
from concur.errors import BadInput, ConcurError
from concur.serve.net.addresses import split_address
from concur.serve.net.certificates import certificate_names
from concur.serve.net.frames import HEADER_BYTES, Answer, Query, control, decode_control
from concur.serve.net.resolve import dial

ANSWER_S_MAX = 2.0


class NoAnswer(ConcurError):
    """The address gave no answer. The message is the reason."""


async def query(
    address: str, body: bytes, tls: ssl.SSLContext | None
) -> tuple[bytes, frozenset[str] | None]:
    """Return the answer to `body`, and the names in the peer's certificate (None without TLS).

    Raises NoAnswer, or BadInput if the address is malformed.
    """
    host, port = split_address(address)
    try:
        reader, writer = await dial(asyncio.open_connection, host, port, ANSWER_S_MAX, ssl=tls)
        async with asyncio.timeout(ANSWER_S_MAX):
            try:
                names = certificate_names(writer.get_extra_info("peercert")) if tls else None
                writer.write(control(Query(body)))
                length = int.from_bytes(await reader.readexactly(4), "big")
                if length > ANSWER_BYTES_MAX:
                    raise NoAnswer("not the peer port of a node")
                frame = await reader.readexactly(length)
            finally:
                writer.transport.abort()
        reply = decode_control(frame[HEADER_BYTES - 4 :])
    except TimeoutError:
        raise NoAnswer(f"no answer within {ANSWER_S_MAX:g} s") from None
    except (EOFError, ConnectionResetError):
        raise NoAnswer("closed the connection; check the port, and whether it needs TLS") from None
    except ssl.SSLError as error:
        raise NoAnswer(f"TLS: {getattr(error, 'verify_message', '') or error.reason}") from None
    except BadInput:
        raise NoAnswer("not the peer port of a node") from None
    except (OSError, ValueError) as error:  # ValueError: a malformed host name
        number = getattr(error, "errno", None) or 0
        raise NoAnswer(os.strerror(number) if number > 0 else str(error)) from None
    if not isinstance(reply, Answer):
        raise NoAnswer("runs a version that cannot describe its cluster")
    return reply.body, names
