"""Writes generated.json: records from Confluent's serializers, and a registry's responses for their schemas.

Run it in this directory, after: pip install 'confluent-kafka[avro,protobuf,json]' grpcio-tools googleapis-common-protos
"""
import base64, datetime as dt, json, os, subprocess, sys, tempfile, threading, uuid
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer

import confluent_kafka
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.type.date_pb2 import Date

responses, records, ids = {}, {}, {}


class Registry(BaseHTTPRequestHandler):
    """Registers version 1 of each subject. Like Confluent's registry, it returns Protobuf as text by default."""

    def do_POST(self):
        subject = self.path.split("?")[0].split("/")[2]
        posted = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        schema = {k: posted[k] for k in ("schema", "schemaType", "references") if posted.get(k) not in (None, [], "AVRO")}
        number = ids.setdefault(json.dumps(schema), len(ids) + 1)
        for path in (f"/schemas/ids/{number}", f"/subjects/{subject}/versions/1"):
            responses[path] = schema
            if schema.get("schemaType") == "PROTOBUF":
                responses[path + "?format=serialized"] = schema
                with open(FileDescriptorProto.FromString(base64.b64decode(schema["schema"])).name) as source:
                    responses[path] = {**schema, "schema": source.read()}
        self.reply({**schema, "id": number, "subject": subject, "version": 1})

    def do_GET(self):
        path = self.path.split("?")[0]
        self.reply({**responses[path], "id": 0, "subject": "", "version": 1} if path in responses else None)

    def reply(self, body):
        self.send_response(200 if body else 404)
        self.end_headers()
        self.wfile.write(json.dumps(body or {"error_code": 40401, "message": "not found"}).encode())


server = HTTPServer(("127.0.0.1", 0), Registry)
threading.Thread(target=server.serve_forever, daemon=True).start()
client = SchemaRegistryClient({"url": f"http://127.0.0.1:{server.server_port}"})


def add(name, serializer, value):
    records[name] = base64.b64encode(serializer(value, SerializationContext(name, MessageField.VALUE))).decode()


def record(name, /, **fields):
    return {"type": "record", "name": name, "namespace": "shop", "fields": [{"name": n, "type": t} for n, t in fields.items()]}


def avro(schema, *references):
    return Schema(json.dumps(schema), "AVRO", [SchemaReference("shop." + r, r, 1) for r in references])


def logical(base, name, **more):
    return {"type": base, "logicalType": name, **more}


placed = dt.datetime(2026, 5, 4, 13, 30, 0, 250000, dt.timezone.utc)
client.register_schema("Address", avro(record("Address", city="string")))
client.register_schema("Customer", avro(record("Customer", name="string", address="shop.Address"), "Address"))
order = AvroSerializer(client, avro(record(
    "Order", id="long", customer="shop.Customer", placed=logical("long", "timestamp-millis"),
    total=logical("bytes", "decimal", precision=9, scale=2), note=["null", "string"],
    items={"type": "array", "items": record("Item", name="string", count="int")}), "Customer"))
add("avro", order, {"id": 1001, "customer": {"name": "ada", "address": {"city": "Paris"}}, "placed": placed,
                    "total": Decimal("59.90"), "note": None, "items": [{"name": "lamp", "count": 2}]})
add("avro-markup", order, {"id": 1002, "customer": {"name": "grace", "address": {"city": "Oslo"}}, "placed": placed,
                           "total": Decimal("-0.05"), "note": '<script>window.hit = "1"</script>\x1b', "items": []})
add("avro-key", AvroSerializer(client, '"string"'), "order-1001")
add("avro-bytes", AvroSerializer(client, '"bytes"'), b"\x01\x02\x03\x04")
add("avro-types", AvroSerializer(client, avro(record(
    "Types", day=logical("int", "date"), time=logical("long", "time-micros"), local=logical("long", "local-timestamp-millis"),
    uuid=logical("string", "uuid"), state={"type": "enum", "name": "State", "symbols": ["PACKED", "SENT"]},
    code={"type": "fixed", "name": "Code", "size": 2}, ratio="float", limit="double",
    tags={"type": "map", "values": ["null", "long", "State", logical("int", "date")]}, next=["null", "Types"]))), {
    "day": placed.date(), "time": placed.time(), "local": placed.replace(tzinfo=None), "uuid": uuid.UUID(int=42), "state": "SENT",
    "code": b"\xff\x00", "ratio": 0.1, "limit": float("inf"), "tags": {"z": 2**62 + 1, "a": "PACKED", "n": None}, "next": None})

add("json", JSONSerializer(json.dumps({"title": "Order", "type": "object"}), client), {"id": 1003, "customer": {"name": "edsger"}})

with tempfile.TemporaryDirectory() as out:
    from confluent_kafka.schema_registry.confluent import meta_pb2
    from google.protobuf import any_pb2, descriptor_pb2, timestamp_pb2
    from google.type import money_pb2
    imports = descriptor_pb2.FileDescriptorSet()
    for module in (descriptor_pb2, any_pb2, timestamp_pb2, money_pb2, meta_pb2):
        module.DESCRIPTOR.CopyToProto(imports.file.add())
    with open(out + "/imports", "wb") as f:
        f.write(imports.SerializeToString())
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", f"--descriptor_set_in={out}/imports", "--python_out=" + out,
                    "shop/customer.proto", "shop/order.proto"], check=True)
    sys.path[:0] = [out, os.path.dirname(confluent_kafka.schema_registry.__file__)]
    sys.modules["confluent.meta_pb2"] = meta_pb2
    from shop.customer_pb2 import Customer
    from shop.order_pb2 import Order, Shipment

message = Order(order_id=1004, customer=Customer(name="barbara", city="Rome"), placed=placed, total={"currency_code": "EUR", "units": 12}, items={"rug": 1})
message.extras.add().Pack(Customer(name="alan"))
message.extras.add().Pack(Date(year=2026))
parcel = Shipment.Parcel(state="SENT", code=b"\xff\x00")
for name, m in {"protobuf": message, "protobuf-second": Shipment(parcels=[parcel]), "protobuf-nested": parcel}.items():
    add(name, ProtobufSerializer(type(m), client), m)

with open("generated.json", "w") as f:
    json.dump({"confluent-kafka": confluent_kafka.__version__, "records": records, "responses": responses}, f, indent=1)
    f.write("\n")
