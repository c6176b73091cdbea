// Transactional producers and a read_committed consumer, driven by kafkajs.py.
// Arguments: the installed copy of tests/compatibility/clients/node/calls.mjs, which has kafkajs next to it, and the brokers.
import { createRequire } from 'node:module'

const [calls, bootstrap] = process.argv.slice(2)
const { serve, until } = await import(calls)
const { Kafka, logLevel } = createRequire(calls)('kafkajs')

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1'
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING, connectionTimeout: 10_000 })
const transactions = new Map()

await serve({
  async begin({ id }) {
    const producer = kafka.producer({ transactionalId: id, maxInFlightRequests: 1, transactionTimeout: 600_000 })
    await producer.connect()
    transactions.set(id, await producer.transaction())
  },
  async send({ id, topic, partition, value }) {
    await transactions.get(id).send({ topic, messages: [{ partition, value }] })
  },
  async commit({ id }) {
    await transactions.get(id).commit()
  },
  async abort({ id }) {
    await transactions.get(id).abort()
  },
  /** Returns all values that the consumer has seen by the time it has seen the expected ones. */
  async consume({ topic, expected }) {
    const consumer = kafka.consumer({ groupId: 'readers', readUncommitted: false, maxWaitTimeInMs: 100 })
    const values = []
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void values.push(message.value.toString()) })
    await until(() => expected.every(value => values.includes(value)), () => `consumed only [${values}]`)
    await consumer.disconnect()
    return values
  }
})
process.exit(0)
