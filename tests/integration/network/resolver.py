"""The name server to which cluster DNS forwards in tests."""

import socket

import dns.flags
import dns.message
import dns.rcode
import dns.rrset

from tests.integration.network.namespaces import Namespace, Threaded

_REAL = {
    "A": "203.0.113.7",
    "AAAA": "2001:db8::7",
    "MX": "10 mail.example.test.",
    "SRV": "0 5 5432 db.example.test.",
    "TXT": '"hello"',
}


class Upstream(Threaded):
    """An upstream resolver that serves example.test, records queries and truncates long responses."""

    def __init__(self, where: Namespace, address: str = "127.0.0.53") -> None:
        self.questions: list[str] = []
        udp, tcp = where.socket(socket.SOCK_DGRAM), where.socket()
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        for sock in (udp, tcp):
            sock.bind((address, 53))
        tcp.listen(8)
        super().__init__(udp, tcp)

    def readable(self, which: socket.socket) -> None:
        if which.type == socket.SOCK_DGRAM:
            data, client = which.recvfrom(4096)
            which.sendto(self.answer(data, datagram=True), client)
            return
        connection, _ = which.accept()
        with connection:
            connection.settimeout(1)
            size = int.from_bytes(connection.recv(2), "big")
            message = self.answer(connection.recv(size), datagram=False)
            connection.sendall(len(message).to_bytes(2, "big") + message)

    def answer(self, data: bytes, *, datagram: bool) -> bytes:
        query = dns.message.from_wire(data)
        name = query.question[0].name.to_text()
        self.questions.append(name)
        reply = dns.message.make_response(query, recursion_available=True)
        if name == "www.example.test.":
            reply.answer.append(dns.rrset.from_text(name, 20, "IN", "CNAME", "real.example.test."))
            if text := _REAL.get(kind := query.question[0].rdtype.name):
                reply.answer.append(dns.rrset.from_text("real.example.test.", 20, "IN", kind, text))
        elif name == "long.example.test.":
            if datagram:
                reply.flags |= dns.flags.TC
            else:
                texts = [f'"{number:03} {"x" * 90}"' for number in range(40)]
                reply.answer.append(dns.rrset.from_text_list(name, 20, "IN", "TXT", texts))
        elif name == "web.default.fed.svc.z1.r1.fed.test.":
            reply.answer.append(dns.rrset.from_text(name, 5, "IN", "A", "198.51.100.7"))
        elif name == "broken.example.test.":
            reply.set_rcode(dns.rcode.SERVFAIL)
        else:
            reply.set_rcode(dns.rcode.NXDOMAIN)
            soa = "ns.example.test. root.example.test. 1 2 3 4 20"
            reply.authority.append(dns.rrset.from_text("example.test.", 20, "IN", "SOA", soa))
        return reply.to_wire(max_size=65_535)
