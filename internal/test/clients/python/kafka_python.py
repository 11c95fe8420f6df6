"""Runs the client scenarios with kafka-python."""

import logging
import time

import kafka
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType
from kafka.errors import (GroupAuthorizationFailedError, KafkaConnectionError, KafkaTimeoutError, MessageSizeTooLargeError, SaslAuthenticationFailedError,
                          TopicAlreadyExistsError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError)
from kafka.net.sasl.oauth import AbstractTokenProvider
from kafka.structs import OffsetAndMetadata

import scenarios
from scenarios import BOOTSTRAP, REPLICATION, NotApplicable, Record


class Token(AbstractTokenProvider):
    def token(self):
        return scenarios.login.token


def connection_config():
    """Returns the broker and authentication settings."""
    config, login = {"bootstrap_servers": BOOTSTRAP}, scenarios.login
    if login:
        config.update(security_protocol="SASL_SSL", ssl_cafile=login.ca, sasl_mechanism=login.mechanism)
        if login.mechanism == "OAUTHBEARER":
            config.update(sasl_oauth_token_provider=Token())
        else:
            config.update(sasl_plain_username=login.user, sasl_plain_password=login.password)
    return config


def record(m):
    return Record(m.partition, m.offset, m.key, m.value, list(m.headers), m.timestamp)


def reconnecting(call):
    """Repeats a call for up to 5 s: ensure_coordinator_ready_async raises the error of a metadata request to a dead broker."""
    for _ in range(50):
        try:
            return call()
        except KafkaConnectionError:
            time.sleep(0.1)
    return call()


class Member(scenarios.Member):
    def poll_now(self):
        return [record(m) for batch in reconnecting(lambda: self.consumer.poll(timeout_ms=100)).values() for m in batch]

    def assigned_now(self):
        return [tp.partition for tp in self.consumer.assignment()]

    def commit_now(self, partition, offset):
        reconnecting(lambda: self.consumer.commit({TopicPartition(self.topic, partition): OffsetAndMetadata(offset, "", -1)}))


class Client:
    def __init__(self):
        self.admin = KafkaAdminClient(**connection_config())

    def connect(self):
        """Connects and raises the cause of a failure, which the library only logs before giving up."""
        reasons = []
        log = logging.Handler()
        log.emit = lambda record: reasons.extend(a for a in record.args if isinstance(a, Exception))
        logging.getLogger("kafka").addHandler(log)
        try:
            KafkaAdminClient(**connection_config(), bootstrap_timeout_ms=1000)
        except KafkaTimeoutError:
            raise reasons[0]
        finally:
            logging.getLogger("kafka").removeHandler(log)

    def create_topic(self, topic, partitions, config):
        self.admin.create_topics({topic: {"num_partitions": partitions, "replication_factor": REPLICATION, "configs": config}})

    def count_partitions(self, topic):
        return len(self.admin.describe_topics([topic])[0]["partitions"])

    def simple(self, topic, value):
        producer = KafkaProducer(**connection_config())
        try:
            return producer.send(topic, value.encode()).get(timeout=30).offset
        finally:
            producer.close()

    def produce(self, topic, records, codec="none", idempotent=False):
        producer = KafkaProducer(
            **connection_config(), acks="all", enable_idempotence=idempotent, linger_ms=20,
            compression_type=None if codec == "none" else codec, max_request_size=10 << 20)
        try:
            sent = [producer.send(topic, r.value, key=r.key, headers=r.headers, partition=r.partition, timestamp_ms=r.timestamp)
                    for r in records]
            for future in sent:
                future.get(timeout=30)
        finally:
            producer.close()

    def slow_producer(self, topic):
        producer = KafkaProducer(**connection_config(), acks="all", enable_idempotence=True, delivery_timeout_ms=60000,
                                 request_timeout_ms=10000)

        def send(r):
            producer.send(topic, r.value, partition=r.partition, timestamp_ms=r.timestamp).get(timeout=70)

        return send, producer.close

    def read(self, topic, partition, n, offset=0, millis=None):
        consumer = KafkaConsumer(**connection_config(), enable_auto_commit=False, consumer_timeout_ms=30000)
        try:
            tp = TopicPartition(topic, partition)
            consumer.assign([tp])
            if millis is not None:
                offset = consumer.offsets_for_times({tp: millis})[tp].offset
            consumer.seek(tp, offset)
            got = []
            for m in consumer:
                got.append(record(m))
                if len(got) == n:
                    break
            return got
        finally:
            consumer.close()

    def join(self, protocol, group, topic):
        if protocol != "classic":
            raise NotApplicable("kafka-python has no KIP-848 groups")
        return Member(KafkaConsumer(
            topic, **connection_config(), group_id=group, enable_auto_commit=False, auto_offset_reset="earliest",
            session_timeout_ms=10000, heartbeat_interval_ms=300), topic)

    def copy(self, group, source, to, end):
        producer = KafkaProducer(**connection_config(), transactional_id=group)
        producer.init_transactions()
        consumer = KafkaConsumer(source, **connection_config(), group_id=group, enable_auto_commit=False, auto_offset_reset="earliest",
                                 isolation_level="read_committed", session_timeout_ms=6000, heartbeat_interval_ms=300)
        while True:
            some = consumer.poll(timeout_ms=100, max_records=100)
            committed = not some
            while not committed:  # retry aborted transactions
                producer.begin_transaction()
                for tp, batch in some.items():
                    for m in batch:
                        producer.send(to, m.value, key=m.key, partition=tp.partition)
                offsets = {tp: OffsetAndMetadata(batch[-1].offset + 1, "", -1) for tp, batch in some.items()}
                producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
                producer.flush()
                committed = end()
                if committed:
                    producer.commit_transaction()
                else:
                    producer.abort_transaction()

    def unknown(self, topic):
        found = self.admin.describe_topics([topic])[0]
        raise kafka.errors.for_code(found["error_code"])()

    def is_topic_exists(self, e):
        return isinstance(e, TopicAlreadyExistsError)

    def is_unknown_topic(self, e):
        return isinstance(e, UnknownTopicOrPartitionError)

    def is_too_large(self, e):
        return isinstance(e, MessageSizeTooLargeError)

    def is_topic_denied(self, e):
        return isinstance(e, TopicAuthorizationFailedError)

    def is_group_denied(self, e):
        return isinstance(e, GroupAuthorizationFailedError)

    def is_authentication_failed(self, e):
        return isinstance(e, SaslAuthenticationFailedError)

    def admin_steps(self, topic, group):
        a = self.admin
        zero, one = TopicPartition(topic, 0), TopicPartition(topic, 1)
        day = {"retention.ms": "86400000"}
        return [
            ("describe_cluster", a.describe_cluster, lambda r: r["cluster_id"] and len(r["brokers"]) > 0),
            ("list_topics", a.list_topics, lambda r: topic in r),
            ("alter_configs", lambda: a.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, day)]), lambda r: True),
            ("describe_configs", lambda: a.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]),
             lambda r: "86400000" in repr(r)),
            ("create_partitions", lambda: a.create_partitions({topic: 3}), lambda r: len(a.describe_topics([topic])[0]["partitions"]) == 3),
            ("delete_records", lambda: a.delete_records({zero: 5}), lambda r: r[zero]["low_watermark"] == 5),
            ("list_groups", a.list_groups, lambda r: group in repr(r)),
            ("describe_groups", lambda: a.describe_groups([group]), lambda r: "Empty" in repr(r)),
            ("list_group_offsets", lambda: a.list_group_offsets({group: [zero, one]}), lambda r: "offset=7" in repr(r)),
            ("delete_group_offsets", lambda: a.delete_group_offsets(group, [zero]), lambda r: True),
            ("delete_groups", lambda: a.delete_groups([group]), lambda r: group not in repr(a.list_groups())),
            ("delete_topics", lambda: a.delete_topics([topic]), lambda r: topic not in a.list_topics()),
        ]


if __name__ == "__main__":
    scenarios.main(Client(), kafka.__version__)
