/** The verbs that read and write keys. */
import assert from 'node:assert/strict'
import { family } from '../check.ts'
import { COUNT, USERS, assertPairs } from '../data.ts'

const { checks, withNode } = family()
export { checks }

/** Larger than the buffer of a pipe. */
const LARGE = { key: 'large', value: USERS.slice(0, 5000) }
const BATCH = USERS.slice(0, 500).map(({ key }) => key)

withNode('get', 'prints a large value whole', async (project) => {
  await (await project.node()).put(LARGE.key, LARGE.value)
  assertPairs(await project.json(LARGE.key), LARGE.value)
  project.expected = [LARGE, ...USERS]
})

withNode('put', 'stores a large file', async (project) => {
  project.write('value.json', JSON.stringify(LARGE.value))
  await project.run(LARGE.key, '@value.json')
  project.expected = [LARGE, ...USERS]
})

withNode('del', 'deletes a key, and all keys of a prefix', async (project) => {
  await project.run('user/00000')
  await project.run('--prefix', 'user/1', '--yes')
  project.expected = USERS.slice(1, COUNT / 2)
})

withNode('del', 'deletes nothing in a dry run', async (project) => {
  assert.equal((await project.json('--prefix', 'user/', '--dry-run')).length, COUNT)
})

withNode('touch', 'gives the named keys a TTL', async (project) => {
  await project.run(...BATCH, '--ttl', '1h')
  const entries = await (await project.node()).entries().toArray()
  assert.deepEqual(
    entries.filter(({ ttl }) => typeof ttl === 'number').map(({ key }) => key),
    BATCH,
  )
})

withNode('ttl', 'prints the time that is left', async (project) => {
  const { key, value } = USERS.at(-1)!
  await (await project.node()).put(key, value, { ttl: 3600 })
  const { ttl } = await project.json(key)
  assert.ok(ttl > 3000 && ttl <= 3600, String(ttl))
})

withNode('list', 'prints and counts all keys', async (project) => {
  assertPairs(await project.json(), USERS)
  assert.equal(await project.json('--count'), COUNT)
})

withNode('txn', 'applies a full batch', async (project) => {
  project.write(
    'txn.json',
    JSON.stringify({ compare: [], success: BATCH.map((key) => ({ op: 'delete', key })) }),
  )
  await project.run('--file', 'txn.json')
  project.expected = USERS.slice(BATCH.length)
})

withNode('export', 'prints all keys', async (project) => {
  assertPairs(await project.records(), USERS)
})

withNode('import', 'writes all keys, and none in a dry run', async (project) => {
  const copies = USERS.map(({ key, value }) => ({ key: `copy/${key}`, value }))
  project.write('keys.jsonl', copies.map((pair) => `${JSON.stringify(pair)}\n`).join(''))
  assert.match(await project.run('keys.jsonl', '--dry-run'), new RegExp(`:${COUNT}\\b`))
  assert.equal((await (await project.node()).status()).keys, COUNT)
  assert.equal((await project.json('keys.jsonl')).imported, COUNT)
  project.expected = [...copies, ...USERS]
})
