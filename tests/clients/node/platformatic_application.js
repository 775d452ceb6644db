// @ts-check
// An application with an idempotent producer of @platformatic/kafka. It has only the command `send` of ../driver/applications.py.
'use strict'

const readline = require('node:readline')
const { Producer } = require('@platformatic/kafka')

const [broker, mode] = process.argv.slice(2)
// With any broker, the client loses a record if it takes a new producer id while a send waits for metadata. That send
// has the old id and the new sequence. In the mode `steady` it keeps its metadata, so only the first send waits.
const metadata = mode === 'steady' ? { metadataMaxAge: 3_600_000, repeatOnStaleMetadata: false } : {}
const idempotent = mode !== 'default'
const producer = new Producer({ clientId: 'application', bootstrapBrokers: [broker], idempotent, ...metadata })
if (mode === 'steady') producer.on('client:performWithRetry:retry', operation => console.log(`error retry of ${operation}`))
// Each open send listens for the producer's end.
producer.setMaxListeners(0)

/** @param {string[]} words */
async function send([topic, from, count, size, keys]) {
  const numbers = Array.from({ length: Number(count) }, (_, index) => Number(from) + index)
  const messages = numbers.map(number => {
    const value = Buffer.alloc(Number(size))
    value.writeInt32BE(number)
    return { topic, key: Buffer.from(String(number % Number(keys))), value }
  })
  await producer.send({ messages }).then(
    () => numbers.forEach(number => console.log(`delivered ${number}`)),
    error => numbers.forEach(number => console.log(`failed ${number} ${String(error).replaceAll('\n', ' ')}`)),
  )
}

async function main() {
  console.log('done')
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ')
    if (command !== 'send') throw new Error(`unknown command ${line}`)
    const sent = send(words)
    if (!['concurrent', 'steady'].includes(mode)) await sent
    console.log('done')
  }
  process.exit()
}

main()
