// Serializes and deserializes orders with @confluentinc/schemaregistry.
import { createRequire } from 'node:module'
import { each, serve } from './serve.mjs'

// The client is CommonJS, and must share its instance of the Protobuf library.
const require = createRequire(import.meta.url)
const { createFileRegistry, createMutableRegistry, fromBinary, fromJson, toJson } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
const sr = require('@confluentinc/schemaregistry')

const HEADER = '__value_schema_id'
const { VALUE } = sr.SerdeType

const connect = ({ urls }) => new sr.SchemaRegistryClient({ baseURLs: urls, retriesWaitMs: 5 })

function orderType({ descriptors }) {
  return createFileRegistry(fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, 'base64'))).getMessage('shop.Order')
}

async function serializerFor(request, config) {
  const { type: schemaType, schema, reference, topic } = request
  const client = connect(request)
  if (schemaType === 'PROTOBUF') {
    // It registers the descriptor and its imports by itself. As with Confluent's registry, only the normalized text
    // of a descriptor has `map<>`, which the clients that compile the text need.
    const registry = createMutableRegistry(orderType(request))
    return new sr.ProtobufSerializer(client, VALUE, { ...config, autoRegisterSchemas: true, normalizeSchemas: true, registry })
  }
  const customer = { schemaType, schema: reference.schema }
  await client.register(reference.subject, customer)
  const version = await client.getVersion(reference.subject, customer)
  const references = [{ name: reference.name, subject: reference.subject, version }]
  const useSchemaId = await client.register(`${topic}-value`, { schemaType, schema, references })
  return schemaType === 'AVRO'
    ? new sr.AvroSerializer(client, VALUE, { ...config, useSchemaId })
    : new sr.JsonSerializer(client, VALUE, { ...config, useSchemaId, validate: true })
}

async function write(request) {
  const serializer = await serializerFor(request, request.in_header ? { schemaIdSerializer: sr.HeaderSchemaIdSerializer } : {})
  const type = request.type === 'PROTOBUF' && orderType(request)
  return each(request.orders, async order => {
    const headers = {}
    const value = await serializer.serialize(request.topic, type ? fromJson(type, order) : order, headers)
    return { value, header: headers[HEADER] }
  })
}

async function read(request, records) {
  const Deserializer = { AVRO: sr.AvroDeserializer, PROTOBUF: sr.ProtobufDeserializer, JSON: sr.JsonDeserializer }[request.type]
  const deserializer = new Deserializer(connect(request), VALUE, { useLatestVersion: true, validate: true })
  return each(records, async ({ value, header }) => {
    const order = await deserializer.deserialize(request.topic, value, header ? { [HEADER]: header } : {})
    return request.type === 'PROTOBUF' ? toJson(deserializer.fileRegistry.getMessage(order.$typeName), order) : order
  })
}

await serve({ write, read })
