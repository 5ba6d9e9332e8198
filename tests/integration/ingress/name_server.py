"""A DNS server for backends that HAProxy finds by name."""

import asyncio
from typing import Any

import dns.message
import dns.rdatatype
import dns.rrset


class NameServer(asyncio.DatagramProtocol):
    """Resolves `N.test` to 127.0.0.N."""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, client: Any) -> None:
        query = dns.message.from_wire(data)
        response, question = dns.message.make_response(query), query.question[0]
        if question.rdtype == dns.rdatatype.A:
            address = f"127.0.0.{question.name.labels[0].decode()}"
            response.answer.append(dns.rrset.from_text(question.name, 60, "IN", "A", address))
        self.transport.sendto(response.to_wire(), client)
