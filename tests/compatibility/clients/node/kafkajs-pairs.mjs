// A producer and a member of a group with the same login, by kafkajs: see secured/pairs.py.
import kafkajs from 'kafkajs'
import { readFileSync } from 'node:fs'
import { serve, until } from './calls.mjs'

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1'

function connect({ bootstrap, ca, cert, key, mechanism, user, password, token }) {
  const read = file => (file ? readFileSync(file) : undefined)
  const proof = token ? { oauthBearerProvider: async () => ({ value: token }) } : { username: user, password }
  return new kafkajs.Kafka({
    brokers: [bootstrap],
    logLevel: kafkajs.logLevel.NOTHING,
    // One second is too little for a handshake on a busy machine.
    connectionTimeout: 10_000,
    ssl: ca ? { ca: read(ca), cert: read(cert), key: read(key) } : undefined,
    sasl: mechanism ? { mechanism: mechanism.toLowerCase(), ...proof } : undefined
  })
}

let pair

await serve({
  async open({ config, topic, group }) {
    const kafka = connect(config)
    const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 50 })
    pair = { topic, consumer, producer: kafka.producer(), messages: [] }
    consumer.on(consumer.events.CRASH, ({ payload }) => (pair.failure = payload.error))
    await pair.producer.connect()
  },
  async send({ values }) {
    await pair.producer.send({ topic: pair.topic, messages: values.map(value => ({ value })) })
  },
  async receive({ count }) {
    const { topic, consumer, messages } = pair
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => void messages.push(message) })
    await until(() => pair.failure || messages.length >= count, () => `${messages.length} records`)
    if (pair.failure) throw pair.failure
    await consumer.commitOffsets([{ topic, partition: 0, offset: String(BigInt(messages.at(-1).offset) + 1n) }])
    return messages.map(({ value }) => String(value))
  },
  async leave() {
    await Promise.all([pair.producer.disconnect(), pair.consumer.disconnect()])
  }
})
process.exit(0)
