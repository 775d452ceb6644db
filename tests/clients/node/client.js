// @ts-check
// Executes the commands of the scenario `compatibility` with kafkajs. They are described in ../driver/client.py.
'use strict'

const readline = require('node:readline')
const { CompressionTypes, Kafka, Partitioners, logLevel } = require('kafkajs')

const kafka = new Kafka({
  brokers: [process.argv[2]],
  connectionTimeout: 30000,
  logLevel: logLevel.WARN,
  // Standard output is the driver's.
  logCreator: () => entry => console.error(JSON.stringify(entry.log)),
})
const createPartitioner = Partitioners.DefaultPartitioner

let compression = CompressionTypes.None
/** @type {import('kafkajs').Producer | undefined} */
let producer
/** @type {import('kafkajs').Transaction} */
let transaction

/**
 * @param {string[]} words the arguments of `produce` or `send`
 * @returns {import('kafkajs').ProducerRecord}
 */
function records([topic, partitions, from, count, label]) {
  const numbers = Array.from({ length: Number(count) }, (_, index) => Number(from) + index)
  const messages = numbers.map(number => ({ partition: number % Number(partitions), value: `${label}-${number}` }))
  return { topic, compression, messages }
}

/** @type {Record<string, (words: string[]) => Promise<unknown>>} */
const commands = {
  // Partitions and replicas are left to the broker, which is what kafkajs does by default.
  async create([topic]) {
    const admin = kafka.admin()
    await admin.connect()
    await admin.createTopics({ topics: [{ topic }] }).finally(() => admin.disconnect())
  },
  async compress([codec]) {
    if (codec !== 'gzip') throw new Error(`kafkajs has no ${codec}`)
    compression = CompressionTypes.GZIP
  },
  async produce(words) {
    const own = kafka.producer({ createPartitioner })
    await own.connect()
    await own.send(records(words)).finally(() => own.disconnect())
  },
  async consume([groupId, count, ...topics]) {
    const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 })
    await consumer.connect()
    await consumer.subscribe({ topics, fromBeginning: true })
    let left = Number(count)
    await new Promise((resolve, reject) => {
      /** @type {import('kafkajs').EachMessageHandler} */
      const eachMessage = async ({ topic, partition, message }) => {
        console.log(`record ${topic} ${partition} ${message.offset} ${message.value}`)
        left -= 1
      }
      consumer.on(consumer.events.COMMIT_OFFSETS, () => left <= 0 && resolve(undefined))
      consumer.on(consumer.events.CRASH, event => reject(event.payload.error))
      consumer.run({ eachMessage }).catch(reject)
    }).finally(() => consumer.disconnect())
  },
  async open([transactionalId]) {
    await producer?.disconnect()
    producer = kafka.producer({ createPartitioner, transactionalId, idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
  },
  async begin() {
    if (!producer) throw new Error('no producer is open')
    transaction = await producer.transaction()
  },
  send: words => transaction.send(records(words)),
  flush: async () => {}, // `send` has waited for the acknowledgement.
  commit: () => transaction.commit(),
  abort: () => transaction.abort(),
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ')
    if (command === 'quit') break
    try {
      await commands[command](words)
      console.log('done')
    } catch (error) {
      console.log(`failed ${String(error).replaceAll('\n', ' ')}`)
    }
  }
  await producer?.disconnect()
  process.stdin.destroy()
}

main()
