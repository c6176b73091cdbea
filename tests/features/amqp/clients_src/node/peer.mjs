// The rhea client. peers.py describes the protocol, and messages.py the notation.
import { once } from "node:events";
import { json } from "node:stream/consumers";
import rhea from "rhea";

const { types, message: codec } = rhea;
const FIELDS = [
  "message-id", "user-id", "to", "subject", "reply-to", "correlation-id", "content-type", "content-encoding",
  "absolute-expiry-time", "creation-time", "group-id", "group-sequence", "reply-to-group-id",
];
const ARRAY_CODES = { int: 0x71, string: 0xb1 };
const ALIASES = { true: "boolean", false: "boolean", vbin: "binary", str: "string", sym: "symbol", charutf: "char" };

const hex = (text) => Buffer.from(text, "hex");
const mapValues = (object, convert) => Object.fromEntries(Object.entries(object).map(([key, it]) => [key, convert(it)]));

function eightBytes(text) {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64BE(BigInt.asUintN(64, BigInt(text)));
  return bytes;
}

function native([kind, content]) {
  switch (kind) {
    case "null": return types.Null();
    case "long": case "ulong": return types[`wrap_${kind}`](eightBytes(content));
    case "boolean": case "string": case "symbol": return types[`wrap_${kind}`](content);
    case "decimal32": case "decimal64": case "decimal128": return types[`D${kind.slice(1)}`](hex(content));
    case "char": return types.wrap_char(content.codePointAt(0));
    case "uuid": return types.wrap_uuid(rhea.string_to_uuid(content));
    case "binary": return types.wrap_binary(hex(content));
    case "list": return types.wrap_list(content.map(native));
    case "map": return types.Map32(content.map(native));
    case "array": return types.wrap_array(content.map((it) => native(it).value), ARRAY_CODES[content[0][0]]);
    case "described": return types.described(...content.map(native));
    default: return types[`wrap_${kind}`](Number(content));
  }
}

function noted({ type, value }, descriptors = []) {
  if (descriptors.length > 0) {
    return ["described", [noted(descriptors[0]), noted({ type, value }, descriptors.slice(1))]];
  }
  const full = type.name.toLowerCase();
  const name = full.startsWith("decimal") ? full : full.replace(/^small|\d+$/g, "");
  const kind = ALIASES[name] ?? name;
  switch (kind) {
    case "null": case "float": case "double": case "string": case "symbol": return [kind, value];
    case "boolean": return [kind, Boolean(value)];
    case "decimal32": case "decimal64": case "decimal128": case "binary": return [kind, value.toString("hex")];
    case "char": return [kind, String.fromCodePoint(value)];
    case "uuid": return [kind, rhea.uuid_to_string(value)];
    case "timestamp": return [kind, String(value.getTime())];
    case "list": case "map": case "array": return [kind, value.map((it) => noted(it, descriptorsOf(it)))];
    default:
      if (Buffer.isBuffer(value)) {
        return [kind, String(kind === "long" ? value.readBigInt64BE() : value.readBigUInt64BE())];
      }
      return [kind, String(value)];
  }
}

const descriptorsOf = (typed) => typed.descriptors ?? (typed.descriptor ? [typed.descriptor] : []);

function messageOf({ body: [kind, content], properties, fields, annotations }) {
  const message = { durable: true };
  if (kind === "data") {
    message.body = codec.data_sections(content.map(hex));
  } else if (kind === "sequence") {
    message.body = codec.sequence_sections(content.map((it) => it.map(native)));
  } else {
    message.body = native(content);
  }
  message.application_properties = mapValues(properties, native);
  message.message_annotations = mapValues(annotations, native);
  for (const [name, value] of Object.entries(fields)) {
    message[name.replaceAll("-", "_")] = name.endsWith("-id") && !name.includes("group") ? native(value) : native(value).value;
  }
  return message;
}

// rhea's messages hold plain JavaScript values, so this takes the types from its reader.
codec.decode = (payload) => {
  const message = { body: ["none", []], properties: {}, fields: {}, annotations: {} };
  const reader = new types.Reader(payload);
  while (reader.remaining()) {
    const section = reader.read();
    const [descriptor, ...inner] = descriptorsOf(section);
    const value = noted(section, inner);
    const content = value[1];
    switch (descriptor.value) {
      case 0x72: case 0x74:
        for (let at = 0; at < content.length; at += 2) {
          message[descriptor.value === 0x72 ? "annotations" : "properties"][content[at][1]] = content[at + 1];
        }
        break;
      case 0x73:
        message.fields = Object.fromEntries(content.map((it, at) => [FIELDS[at], it]).filter(([, it]) => it[0] !== "null"));
        break;
      case 0x75: case 0x76:
        message.body = [descriptor.value === 0x75 ? "data" : "sequence", [...message.body[1], content]];
        break;
      case 0x77:
        message.body = ["value", value];
        break;
    }
  }
  return message;
};

async function send(connection, terminus) {
  const messages = await json(process.stdin);
  const sender = connection.open_sender({ target: terminus });
  for (const message of messages) {
    if (!sender.sendable()) {
      await once(sender, "sendable");
    }
    sender.send(messageOf(message));
    await once(sender, "accepted");
  }
}

async function receive(connection, terminus, count) {
  const messages = [];
  await new Promise((resolve) => {
    connection.open_receiver({ source: terminus }).on("message", ({ message }) => {
      if (messages.push(message) === count) {
        resolve();
      }
    });
  });
  console.log(JSON.stringify(messages));
}

function fail(event, { error, delivery }) {
  console.error(event, error ?? delivery?.remote_state?.error);
  process.exit(1);
}

const [action, address, queue, count] = process.argv.slice(2);
const [host, port] = address.split(":");
const connection = rhea.connect({ host, port: Number(port), reconnect: false });
for (const event of ["rejected", "released", "disconnected"]) {
  connection.on(event, (context) => fail(event, context));
}
await { send, receive }[action](connection, { address: queue, capabilities: ["queue"] }, Number(count));
connection.removeAllListeners("disconnected").on("disconnected", () => {});
connection.close();
await once(connection, "connection_close");
