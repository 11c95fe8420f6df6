"""Generates schemas and values, and prints what Confluent's deserializers read from its serializers' records.

Usage: confluent.py SEED SCHEMAS. TestAgreesWithConfluentDeserializers reads the output.
"""
import base64, datetime as dt, glob, importlib, itertools, json, math, os, random, struct, subprocess, sys, tempfile, threading, uuid
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, unknown_fields
from google.protobuf.internal import type_checkers
from google.type import date_pb2

VALUES = 8  # for each schema
rng, serial = random.Random(int(sys.argv[1])), itertools.count()
schemas, sources, ids, cases = {}, {}, {}, []
type_checkers.ToShortestFloat = float  # the test needs the exact value


class Registry(BaseHTTPRequestHandler):
    """Registers version 1 of each subject, and returns a schema as it was registered."""

    def do_POST(self):
        subject = self.path.split("?")[0].split("/")[2]
        posted = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        schema = {k: posted[k] for k in ("schema", "schemaType", "references") if posted.get(k)}
        number = ids.setdefault(json.dumps(schema), len(ids) + 1)
        schemas[f"/schemas/ids/{number}"] = schemas[f"/subjects/{subject}/versions/1"] = schema
        self.reply({**schema, "id": number, "subject": subject, "version": 1})

    def do_GET(self):
        path = self.path.split("?")[0]
        self.reply({**schemas[path], "id": 0, "subject": "", "version": 1} if path in schemas else None)

    def reply(self, body):
        self.send_response(200 if body else 404)
        self.end_headers()
        self.wfile.write(json.dumps(body or {"error_code": 40401, "message": "not found"}).encode())

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), Registry)
threading.Thread(target=server.serve_forever, daemon=True).start()
client = SchemaRegistryClient({"url": f"http://127.0.0.1:{server.server_port}"})


def name(prefix):
    return f"{prefix}{next(serial)}"


def some(make, most=3):
    return [make() for _ in range(rng.randint(0, most))]


def integer(bits, signed=True):
    low, high = (-(1 << bits - 1), (1 << bits - 1) - 1) if signed else (0, (1 << bits) - 1)
    return rng.choice([0, 1, low, high, rng.randint(low, high), rng.randint(low, high) >> rng.randrange(bits)])


def real(code):
    bits = struct.unpack(code, rng.randbytes(struct.calcsize(code)))[0]
    return rng.choice([0.0, 0.1, -1.5, 1e21, 1e-7, math.inf, -math.inf, math.nan, bits, bits, bits])


def text():
    return "".join(some(lambda: rng.choice('ab 0"\\<&{[\n\x00\x7fé\u2028\ufffd漢😀'), 6))


def binary():
    return rng.randbytes(rng.randint(0, 6))


def b64(b):
    return base64.b64encode(b).decode()


def expected(v):
    """Spells a deserialized value as the package's documentation says. Numbers are tagged, so that none is rounded."""
    if isinstance(v, dict):
        return {k: expected(x) for k, x in v.items()}
    if isinstance(v, list):
        return [expected(x) for x in v]
    if v is None or isinstance(v, (bool, str)):
        return v
    if isinstance(v, float):
        return {"@float": repr(v)} if math.isfinite(v) else json.dumps(v)
    if isinstance(v, (int, Decimal)):
        return {"@exact": str(v)}
    if isinstance(v, (dt.datetime, dt.time)):
        return v.replace(tzinfo=None).isoformat(timespec="microseconds").rstrip("0").rstrip(".") + ("Z" if v.tzinfo else "")
    if isinstance(v, (dt.date, uuid.UUID)):
        return str(v)
    return b64(v)


# An Avro generator returns a schema, and a function that returns one of its values.

PRIMITIVES = {"null": lambda: None, "boolean": lambda: rng.random() < 0.5, "int": lambda: integer(32), "long": lambda: integer(64),
              "float": lambda: real("f"), "double": lambda: real("d"), "string": text, "bytes": binary}


def avro_decimal():
    precision = rng.randint(1, 40)
    schema = {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": rng.randint(0, precision)}
    if rng.random() < 0.3:
        schema.update(type="fixed", name=name("Fixed"), size=precision // 2 + 1)
    return schema, lambda: Decimal(f"{rng.choice([1, -1]) * rng.randrange(10 ** rng.randint(1, precision))}e-{schema['scale']}")


def avro_logical():
    seconds = (-62_000_000_000, 253_000_000_000)
    base, logical, low, high = rng.choice([
        ("int", "date", -719162, 2932896), ("int", "time-millis", 0, 86_399_999), ("long", "time-micros", 0, 86_399_999_999),
        *[("long", f"{local}timestamp-{unit}", seconds[0] * n, seconds[1] * n)
          for local in ("", "local-") for unit, n in (("millis", 10**3), ("micros", 10**6))],
        ("long", "date", 0, 99), ("int", "timestamp-millis", 0, 99), ("long", "custom", 0, 99)])
    return {"type": base, "logicalType": logical}, lambda: rng.choice([low, high, 0, rng.randint(low, high), rng.randint(low, high)])


def avro_record(depth, named):
    schema, values = {"type": "record", "name": name("Record"), "namespace": rng.choice(["a", "a.b"]), "fields": []}, {}
    for _ in range(rng.randint(1, 6)):
        field = {"name": name("f"), **rng.choice([{}, {}, {"doc": "x"}, {"logicalType": "timestamp-millis"}, {"connect.index": 1}])}
        field["type"], values[field["name"]] = avro_type(depth + 1, named)
        schema["fields"].append(field)
    value = lambda: {k: v() for k, v in values.items()}
    named.append((schema["namespace"] + "." + schema["name"], value))
    return schema, value


def avro_type(depth, named):
    kind = rng.choice(["primitive", "primitive", "decimal", "logical", "logical", "uuid", "enum", "fixed", "union", "named"] +
                      ["record", "record", "array", "map", "optional"] * (depth < 3))
    if kind == "decimal":
        return avro_decimal()
    if kind == "logical":
        return avro_logical()
    if kind == "record":
        return avro_record(depth, named)
    if kind == "named" and named:
        return rng.choice(named)
    if kind == "uuid":
        return {"type": "string", "logicalType": "uuid"}, lambda: str(uuid.UUID(int=rng.getrandbits(128)))
    if kind == "enum":
        return {"type": "enum", "name": name("Enum"), "symbols": list("ABC")}, lambda: rng.choice("ABC")
    if kind == "fixed":
        size = rng.randint(1, 17)
        return {"type": "fixed", "name": name("Fixed"), "size": size}, lambda: rng.randbytes(size)
    if kind == "union":
        branches = rng.sample(["null", "boolean", "long", "double", "string", "bytes"], rng.randint(1, 4))
        return branches, lambda: PRIMITIVES[rng.choice(branches)]()
    if kind in ("array", "map", "optional"):
        schema, value = avro_type(depth + 1, named)
        if kind == "array":
            return {"type": "array", "items": schema}, lambda: some(value)
        if kind == "map":
            return {"type": "map", "values": schema}, lambda: dict(some(lambda: (text(), value())))
        if isinstance(schema, list) or schema in ("null", {"type": "null"}):
            return schema, value
        return rng.sample(["null", schema], 2), lambda: rng.choice([None, value()])
    primitive = rng.choice(list(PRIMITIVES))
    return rng.choice([primitive, {"type": primitive}]), PRIMITIVES[primitive]


def avro_cases():
    named, references = [], []
    if rng.random() < 0.6:
        if rng.random() < 0.5:
            schema, _ = avro_record(1, named)
            named, subject = named[-1:], name("reference")
            client.register_schema(subject, Schema(json.dumps(schema), "AVRO"))
            references.append(SchemaReference(named[0][0], subject, 1))
        schema, value = avro_record(0, named)
    else:
        schema, value = avro_type(0, named)
        schema = {"type": schema} if isinstance(schema, str) else schema
    context = SerializationContext(name("avro"), MessageField.VALUE)
    serializer, deserializer = AvroSerializer(client, Schema(json.dumps(schema), "AVRO", references)), AvroDeserializer(client)
    # At the top level, Confluent's classes pass bytes through, and leave their logical type to the application.
    bare = isinstance(schema, dict) and schema["type"] == "bytes" and "logicalType" in schema
    for _ in range(VALUES):
        v = value()
        if bare:
            unscaled = int(str(format(v, "f")).replace(".", ""))
            v = unscaled.to_bytes(unscaled.bit_length() // 8 + 1, "big", signed=True)
        record = serializer(v, context)
        if record is not None and len(record) > 5:  # the deserializer rejects an empty payload
            v = deserializer(record, context)
            if bare:
                v = Decimal(f"{int.from_bytes(v, 'big', signed=True)}e-{schema['scale']}")
            cases.append({"record": b64(record), "want": expected(v)})


KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
GOOGLE_TYPE = os.path.dirname(date_pb2.__file__)
BUILTIN = [importlib.import_module(module).DESCRIPTOR for module in
           [f"google.type.{os.path.basename(p)[:-3]}" for p in sorted(glob.glob(GOOGLE_TYPE + "/*_pb2.py"))] +
           [f"google.protobuf.{n}_pb2" for n in "any duration empty field_mask struct timestamp wrappers".split()]]


def proto_file(package, imported):
    """Returns the source of a file, whose first message is Plain."""
    syntax = rng.choice(["proto2", "proto3", "proto3", "2023"])
    optional = "optional " if syntax == "proto2" else ""
    builtin = rng.sample(BUILTIN, 4)
    types = KEYS + ["float", "double", "bytes", "Kind", "Plain"] + [f".{p}.Plain" for p in imported] * 3
    for file in builtin:
        types += ["." + d.full_name for d in [*file.message_types_by_name.values(), *file.enum_types_by_name.values()]][:3] * 2
        types += ["." + rng.choice(list(file.message_types_by_name.values())).full_name] if file.message_types_by_name else []

    def message(scope, depth):
        own = name("M")
        types.append(f"{scope}.{own}")
        numbers, parts = iter(rng.sample([*range(1, 40), 2047, 2048, 536870911], 30)), []
        field = lambda label, t, options="": f"{label}{t} {name('some_field')} = {next(numbers)}{options};"
        for _ in range(rng.randint(1, 8)):
            kind, t = rng.choice(["plain"] * 3 + ["optional", "repeated", "packing", "map", "oneof", "nested"]), rng.choice(types)
            if kind == "nested" and depth < 2:
                parts.append(message(f"{scope}.{own}", depth + 1))
            elif kind == "oneof":
                parts.append(f"oneof {name('o')} {{ {field('', t)} {field('', rng.choice(types))} }}")
            elif kind == "map":
                parts.append(field("", f"map<{rng.choice(KEYS)}, {t}>"))
            elif kind == "repeated":
                parts.append(field("repeated ", t))
            elif kind == "packing":
                option = {"proto2": "packed = true", "proto3": "packed = false", "2023": "features.repeated_field_encoding = EXPANDED"}[syntax]
                parts.append(field("repeated ", rng.choice(KEYS[:-1] + ["float", "double", "Kind"]), f" [{option}]"))
            elif kind == "optional" and syntax == "2023":
                parts.append(rng.choice([field("", rng.choice(KEYS), " [features.field_presence = IMPLICIT]"),
                                         field("", "Plain", " [features.message_encoding = DELIMITED]")]))
            else:
                parts.append(field("optional " if kind == "optional" else optional, t, rng.choice(["", " [deprecated = true]"])))
        return f"message {own} {{ {' '.join(parts)} }}"

    return "\n".join([
        f'{"edition" if syntax == "2023" else "syntax"} = "{syntax}"; package {package};',
        *[f'import "{path}";' for path in [f.name for f in builtin] + [p + ".proto" for p in imported]],
        "enum Kind { option allow_alias = true; NONE = 0; ONE = 1; ALIAS = 1; MINUS = -1; }",
        f"message Plain {{ {optional}string s = 1; {optional}sint64 n = 2; }}",
        *[message("." + package, 0) for _ in range(rng.randint(1, 3))]])


def proto_scalar(f):
    if f.enum_type:
        known = [v.number for v in f.enum_type.values]
        return rng.choice(known if f.enum_type.is_closed or f.enum_type.name == "NullValue" else known + [77])
    return {f.CPPTYPE_INT32: lambda: integer(32), f.CPPTYPE_INT64: lambda: integer(64), f.CPPTYPE_UINT32: lambda: integer(32, False),
            f.CPPTYPE_UINT64: lambda: integer(64, False), f.CPPTYPE_FLOAT: lambda: real("f"), f.CPPTYPE_DOUBLE: lambda: real("d"),
            f.CPPTYPE_BOOL: PRIMITIVES["boolean"], f.CPPTYPE_STRING: text if f.type == f.TYPE_STRING else binary}[f.cpp_type]()


def fill(m, plain, sign, depth=0):
    """Sets random fields. All durations have one sign, so that merged messages are valid too."""
    m.SetInParent()
    kind, nanos = m.DESCRIPTOR.full_name.removeprefix("google.protobuf."), rng.choice([0, 5_000_000, 7000, 999_999_999])
    if kind == "Timestamp":
        m.seconds, m.nanos = rng.randint(-62135596800, 253402300799), nanos
    elif kind == "Duration":
        m.seconds, m.nanos = sign * rng.choice([0, rng.randint(0, 315576000000)]), sign * nanos
    elif kind == "FieldMask":
        m.paths.extend(some(lambda: rng.choice(["a", "a_b.c", "line1"])))
    elif kind == "Any":
        m.Pack(fill(plain(), plain, sign))
    elif kind == "Value":
        json_format.ParseDict(rng.choice([None, True, 1.5, -3, text(), [1, [None]], {text(): {"a": False}}]), m)
    else:
        for f in m.DESCRIPTOR.fields:
            if rng.random() < 0.25 or f.message_type and depth > 2:
                continue
            target = getattr(m, f.name)
            if f.message_type and f.message_type.GetOptions().map_entry:
                key, value = f.message_type.fields
                for k in some(lambda: proto_scalar(key)):
                    if value.message_type:
                        fill(target[k], plain, sign, depth + 1)
                    else:
                        target[k] = proto_scalar(value)
            elif f.is_repeated:
                some(lambda: fill(target.add(), plain, sign, depth + 1) if f.message_type else target.append(proto_scalar(f)))
            elif f.message_type:
                fill(target, plain, sign, depth + 1)
            else:
                setattr(m, f.name, proto_scalar(f))
    return m


def messages(declared):
    for d in declared:
        if not d.GetOptions().map_entry:
            yield d
            yield from messages(d.nested_types)


def proto_cases(count):
    packages = [f"p{i}" for i in range(count)]
    with tempfile.TemporaryDirectory() as directory:
        for i, package in enumerate(packages):
            sources[package + ".proto"] = proto_file(package, rng.sample(packages[:5][:i], min(i, rng.randint(0, 1))))
            with open(f"{directory}/{package}.proto", "w") as f:
                f.write(sources[package + ".proto"])
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", "-I" + os.path.dirname(os.path.dirname(GOOGLE_TYPE)),
                        "--descriptor_set_out=set", *sources], cwd=directory, check=True)
        with open(directory + "/set", "rb") as f:
            compiled = descriptor_pb2.FileDescriptorSet.FromString(f.read())
    for file in compiled.file:
        file = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
        plain, *others = [message_factory.GetMessageClass(d) for d in messages(file.message_types_by_name.values())]
        for cls in [plain, *others]:
            context = SerializationContext(name("protobuf"), MessageField.VALUE)
            # Without a registry, the deserializer needs no built-in files, of which it lacks some.
            serializer, deserializer = ProtobufSerializer(cls, client), ProtobufDeserializer(cls)
            for _ in range(1 if cls is plain else VALUES // 2):
                sign = rng.choice([1, -1])
                record = serializer(fill(cls(), plain, sign), context)
                if rng.random() < 0.3:  # a parser merges the two
                    record += fill(cls(), plain, sign).SerializeToString()
                if rng.random() < 0.2:  # field 100, of a newer schema
                    record += b"\xa0\x06" + bytes([rng.randrange(128)])
                m = deserializer(record, context)
                want = json_format.MessageToDict(m, always_print_fields_with_no_presence=True, preserving_proto_field_name=True)
                if unknown := [{"field": u.field_number, "varint": str(u.data)} for u in unknown_fields.UnknownFieldSet(m)]:
                    want["@unknown"] = unknown
                cases.append({"record": b64(record), "want": expected(want)})


for _ in range(int(sys.argv[2])):
    avro_cases()
proto_cases(int(sys.argv[2]))
texts = {path: sources[descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(s["schema"])).name]
         for path, s in schemas.items() if s.get("schemaType") == "PROTOBUF"}
json.dump({"schemas": schemas, "texts": texts, "cases": cases}, sys.stdout)
