// @ts-check
// An application with the default settings of kafkajs. The commands are described in ../driver/applications.py.
'use strict'

const readline = require('node:readline')
const { Kafka, Partitioners } = require('kafkajs')

// kafkajs makes one request of each call, so the application has to bound its size.
const RECORDS_PER_CALL = 25

const [broker, mode] = process.argv.slice(2)
// Standard output is the driver's.
const kafka = new Kafka({ brokers: [broker], logCreator: () => entry => console.error(JSON.stringify(entry.log)) })
// This mode is idempotent too, and does not wait for a call before the next.
const isConcurrent = mode === 'concurrent'
const idempotent = isConcurrent || mode === 'idempotent'
const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, idempotent })

/** @param {unknown} error */
const oneLine = error => String(error).replaceAll('\n', ' ')

/** @type {Record<string, (words: string[]) => Promise<unknown>>} */
const commands = {
  async send([topic, from, count, size, keys]) {
    const all = Array.from({ length: Number(count) }, (_, index) => {
      const number = Number(from) + index
      const value = Buffer.alloc(Number(size))
      value.writeInt32BE(number)
      return { key: String(number % Number(keys)), value }
    })
    while (all.length > 0) {
      const messages = all.splice(0, RECORDS_PER_CALL)
      const reported = producer.send({ topic, messages }).then(
        () => messages.forEach(({ value }) => console.log(`delivered ${value.readInt32BE()}`)),
        error => messages.forEach(({ value }) => console.log(`failed ${value.readInt32BE()} ${oneLine(error)}`)),
      )
      if (!isConcurrent) await reported
    }
  },
  async subscribe([topic]) {
    const consumer = kafka.consumer({ groupId: topic })
    consumer.on(consumer.events.CRASH, event => console.log(`error ${oneLine(event.payload.error)}`))
    await consumer.connect()
    await consumer.subscribe({ topics: [topic], fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => console.log(`read ${message.value?.readInt32BE() ?? message.key}`) })
  },
}

async function main() {
  await producer.connect()
  console.log('done')
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ')
    await commands[command](words)
    console.log('done')
  }
  process.exit()
}

main()
