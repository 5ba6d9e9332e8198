"""
Kafka output through Confluent's client: idempotent and acknowledged by all in-sync replicas.

The key is the Pod's UID, which keeps its lines ordered in one partition. The value is GELF, for Graylog's Kafka input.
"""

from collections.abc import Callable, Sequence
from typing import Any

import orjson
from confluent_kafka import KafkaError, KafkaException, Producer

from cluster.log_shipper.outputs.base import RefusedError, RetryableError
from cluster.log_shipper.record import Record, gelf
from cluster.machinery.log_receiver import Receiver

TIMEOUT = 30.0
"""Seconds to wait for a batch before its undelivered records are retried."""
TOO_LARGE = (KafkaError.MSG_SIZE_TOO_LARGE, KafkaError.INVALID_MSG_SIZE)
OPTIONS = ("sasl.mechanism", "compression.type", "client.id")
"""Options allowed in the query string of the address."""


class KafkaOutput:
    def __init__(self, receiver: Receiver, more: dict[str, Any] | None = None) -> None:
        self._receiver, self._more = receiver, more or {}
        self._producer: Producer | None = None

    def send(self, records: Sequence[Record]) -> None:
        failures: dict[int, KafkaError] = {}
        arrived: set[int] = set()

        def delivery_callback(number: int) -> Callable[[KafkaError | None, object], None]:
            def on_delivery_report(error: KafkaError | None, _: object) -> None:
                if error is None:
                    arrived.add(number)
                else:
                    failures[number] = error

            return on_delivery_report

        producer = self._producer = self._producer or self._connect()
        for number, record in enumerate(records):
            try:
                producer.produce(
                    self._receiver.path,
                    orjson.dumps(gelf(record)),
                    record.source.key,
                    on_delivery=delivery_callback(number),
                )
            except KafkaException as error:
                failures[number] = error.args[0]
                break
            except BufferError:
                break  # the producer's queue is full
        producer.flush(TIMEOUT)
        if len(arrived) == len(records):
            return
        self.close()  # queued records would otherwise interleave with the retried ones
        failure = next(iter(failures.values()), None)
        if failure is not None and failure.code() in TOO_LARGE:
            raise RefusedError(str(failure))
        first = min(set(range(len(records))) - arrived)
        raise RetryableError(str(failure or f"no acknowledgement within {TIMEOUT:g} s"), records[first:])

    def close(self) -> None:
        if self._producer is not None:
            self._producer.purge()
            self._producer.flush(1.0)
            self._producer = None

    def _connect(self) -> Producer:
        receiver = self._receiver
        try:
            user, _, password = receiver.credentials().partition(":")
        except OSError as error:
            raise RetryableError(f"cannot read the credentials: {error}") from error
        secure = "SSL" if receiver.transport == "tls" else "PLAINTEXT"
        settings: dict[str, Any] = {
            "bootstrap.servers": ",".join(f"{host}:{port}" for host, port in receiver.servers),
            "acks": "all",
            "enable.idempotence": True,
            "message.timeout.ms": int(TIMEOUT * 1000),
            "linger.ms": 5,
            "compression.type": "gzip",
            "queue.buffering.max.kbytes": 16 * 1024,
            "security.protocol": f"SASL_{secure}" if user else secure,
            **({"ssl.ca.location": str(receiver.ca_file)} if receiver.ca_file else {}),
            **({"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": password} if user else {}),
            **{key: value for key, value in receiver.options if key in OPTIONS},
            **self._more,
        }
        try:
            return Producer(settings)
        except KafkaException as error:
            raise RetryableError(str(error)) from error
