"""Three in-process Kafka brokers on loopback, using librdkafka's mock cluster."""

import ctypes
from collections.abc import Sequence
from pathlib import Path

import confluent_kafka
from confluent_kafka import Consumer, TopicPartition

PRODUCE = 0
"""The Kafka API key of the Produce request."""
NOT_LEADER, TIMED_OUT, TOO_FEW_REPLICAS = 6, 7, 19


class KafkaCluster:
    def __init__(self) -> None:
        [library] = (Path(confluent_kafka.__file__).parents[1] / "confluent_kafka.libs").glob("librdkafka*")
        self._library = ctypes.CDLL(str(library))
        pointer = ctypes.c_void_p
        self._handle = pointer(self._call("rd_kafka_new", pointer, 0, self._settings(), None, ctypes.c_size_t(0)))
        self._cluster = pointer(self._call("rd_kafka_mock_cluster_new", pointer, self._handle, 3))
        self.servers = self._call("rd_kafka_mock_cluster_bootstraps", ctypes.c_char_p, self._cluster).decode()

    def _settings(self) -> ctypes.c_void_p:
        configuration = ctypes.c_void_p(self._call("rd_kafka_conf_new", ctypes.c_void_p))
        self._call("rd_kafka_conf_set", ctypes.c_int, configuration, b"log_level", b"0", None, ctypes.c_size_t(0))
        return configuration

    def _call(self, name: str, result: type, *arguments: object) -> object:
        function = getattr(self._library, name)
        function.restype = result
        return function(*arguments)

    def fail_next(self, errors: Sequence[int]) -> None:
        """Fail the next produce requests, one per error code."""
        array = (ctypes.c_int * len(errors))(*errors)
        count = ctypes.c_size_t(len(errors))
        self._call(
            "rd_kafka_mock_push_request_errors_array", None, self._cluster, ctypes.c_int16(PRODUCE), count, array
        )

    def read(self, topic: str, messages: int, seconds: float) -> list[tuple[bytes, bytes]]:
        """Return up to `messages` (key, value) pairs in partition order, or fewer on timeout."""
        consumer = Consumer({"bootstrap.servers": self.servers, "group.id": "test", "enable.partition.eof": False})
        partitions = consumer.list_topics(topic, timeout=seconds).topics[topic].partitions
        consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])
        received = []
        while len(received) < messages and (read := consumer.consume(messages - len(received), timeout=seconds)):
            received += [(message.key(), message.value()) for message in read if message.error() is None]
        consumer.close()
        return received

    def close(self) -> None:
        self._call("rd_kafka_mock_cluster_destroy", None, self._cluster)
        self._call("rd_kafka_destroy", None, self._handle)
