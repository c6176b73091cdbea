// The line protocol that serializers.py describes.
import { createInterface } from 'node:readline'

const decode = text => (text === null ? null : Buffer.from(text, 'base64'))
const encode = bytes => bytes?.toString('base64') ?? null

export async function serve({ write, read }) {
  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line)
    let response
    try {
      if (request.call === 'write') {
        const records = await write(request)
        response = { records: records.map(it => ({ value: encode(it.value), header: encode(it.header) })) }
      } else {
        const records = request.records.map(it => ({ value: decode(it.value), header: decode(it.header) }))
        response = { orders: await read(request, records) }
      }
    } catch (error) {
      response = { error: String(error.stack ?? error) }
    }
    console.log(JSON.stringify(response))
  }
}

// Converts one item at a time, so that only the first one misses the client's cache.
export async function each(items, convert) {
  const results = []
  for (const item of items) results.push(await convert(item))
  return results
}
