// Serializes and deserializes orders with @kafkajs/confluent-schema-registry.
import { SchemaRegistry } from '@kafkajs/confluent-schema-registry'
import { each, serve } from './serve.mjs'

// This client accepts only one URL.
const connect = ({ urls }, messageName = 'Order') => new SchemaRegistry({ host: urls.at(-1) }, { PROTOBUF: { messageName } })

async function write(request) {
  const { type, schema, reference, topic, orders } = request
  const registry = connect(request)
  await connect(request, 'Customer').register({ type, schema: reference.schema }, { subject: reference.subject })
  // Registering does not return the version.
  const found = await registry.api.Subject.registered({
    subject: reference.subject,
    body: { schemaType: type, schema: reference.schema },
  })
  const references = [{ name: reference.name, subject: reference.subject, version: found.data().version }]
  const { id } = await registry.register({ type, schema, references }, { subject: `${topic}-value` })
  return each(orders, async order => ({ value: await registry.encode(id, order) }))
}

async function read(request, records) {
  const registry = connect(request)
  const latest = await registry.getSchema(await registry.getLatestSchemaId(`${request.topic}-value`))
  const options = request.type === 'AVRO' ? { AVRO: { readerSchema: latest.schema({ exportAttrs: true }) } } : {}
  return each(records, record => registry.decode(record.value, options))
}

await serve({ write, read })
