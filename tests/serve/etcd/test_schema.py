"""The gateway's table of messages agrees with the definitions that a client library ships."""

import pytest

from concur.serve.etcd.api import GRPC_METHODS
from concur.serve.etcd.schema import MESSAGES, pb

rpc = pytest.importorskip("aetcd.rpc.rpc_pb2")
kv = pytest.importorskip("aetcd.rpc.kv_pb2")

THEIRS = {**kv.DESCRIPTOR.message_types_by_name, **rpc.DESCRIPTOR.message_types_by_name}
NEVER_SET = {
    "LeaseGrantResponse": {"error"},
    "SnapshotResponse": {"version"},
    "StatusResponse": {"storageVersion", "dbSizeQuota", "downgradeInfo"},
}


def described(field):
    values = field.enum_type and {each.name: each.number for each in field.enum_type.values}
    return (
        field.number, field.type, field.is_repeated, field.json_name, bool(field.containing_oneof),
        field.message_type and field.message_type.name, values,
    )  # fmt: skip


def test_each_message_has_etcds_fields_numbers_types_and_enumerations():
    for name in MESSAGES:
        ours = {field.name: described(field) for field in getattr(pb, name).DESCRIPTOR.fields}
        fields = [each for each in THEIRS[name].fields if each.name not in NEVER_SET.get(name, ())]
        assert ours == {field.name: described(field) for field in fields}, name


def test_each_path_is_a_method_of_etcd_with_the_same_request():
    theirs = {
        f"/{service.full_name}/{method.name}".encode(): method
        for service in rpc.DESCRIPTOR.services_by_name.values()
        for method in service.methods
    }
    for path, method in GRPC_METHODS.items():
        assert method.request.DESCRIPTOR.name == theirs[path].input_type.name
        assert method.streams == theirs[path].server_streaming
