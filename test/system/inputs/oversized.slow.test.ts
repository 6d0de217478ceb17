// Inputs that would exhaust the heap or the stack if they were walked or copied whole. Each program has a small heap.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { temporary } from '../../support/node.ts'

/** Runs `body` with a node `node` and a store `db`, and returns the JSON that it prints. */
async function outputOf(t: TestContext, body: string, isClient = false): Promise<unknown> {
  const program = `
    import { readFileSync } from 'node:fs'
    import { connect, open } from 'concord-kv'
    const dir = process.argv[1]
    const plugins = { cache: true, coordination: true, 'event-stream': true, query: true, 'audit-log': true }
    const node = await open({ storage: { dir }, log: { level: 'silent' }, timeoutMs: 60_000, plugins })
    const db = ${isClient ? 'await connect(dir)' : 'node'}
    const codeOf = async (call) => { try { await call(); return 'ok' } catch (error) { return error.code ?? error.message } }
    const range = (length, item) => Array.from({ length }, (_, at) => item(at))
    // On Linux, maxRSS begins at the size of the parent process, which has run other test files.
    const peakKiB = () => process.platform === 'linux'
      ? readFileSync('/proc/self/status', 'utf8').match(/VmHWM:\\s*(\\d+)/)[1]
      : process.resourceUsage().maxRSS
    const peakMiB = () => peakKiB() >> 10
    console.log(JSON.stringify(await (async () => { ${body} })()))
    await db.close()
    await node.close()`
  const flags = ['--max-old-space-size=128', '--expose-gc', '--input-type=module', '-e', program]
  const options = { cwd: import.meta.dirname, signal: t.signal }
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, await temporary(t)], options)
  return JSON.parse(stdout)
}

for (const [where, isClient] of [
  ['in the process', false],
  ['through a client', true],
] as const) {
  test(`a cycle, a graph that expands and a deep nesting are refused ${where}`, async (t) => {
    const body = `
      const cycle = { items: [] }
      cycle.items = range(3000, (at) => ({ at, cycle }))
      let wide = ['x'.repeat(1000)]
      for (let level = 0; level < 40; level++) wide = [wide, wide]
      let deep = { path: 'a', eq: 1 }
      for (let level = 0; level < 20_000; level++) deep = { not: deep }
      const calls = {
        cache: (value) => db.cache('c').getOrSet('a', () => value),
        publish: (value) => db.publish('c', value),
        waitingPut: (value) => Promise.all([db.deleteWhere({ prefix: 'a' }), db.put('a', value)]),
        where: (where) => db.count({ where }).catch(() => db.deleteWhere({ prefix: 'z', where })),
        audit: (metadata) => db.audit.log({ operation: 'test', metadata }),
      }
      const codes = {}
      for (const [name, call] of Object.entries(calls))
        for (const value of [cycle, wide, deep]) (codes[name] ??= []).push(await codeOf(() => call(value)))
      return { ...codes, isSmall: peakMiB() < 500 }`
    const {
      where: conditions,
      audit,
      ...others
    } = (await outputOf(t, body, isClient)) as Record<string, string[]>
    const refusals = ['INVALID_VALUE', 'VALUE_TOO_LARGE', 'INVALID_VALUE']
    assert.deepEqual(others, {
      // A cache passes on a value that is too large, without storing it.
      cache: refusals.with(1, 'ok'),
      publish: refusals,
      waitingPut: refusals,
      isSmall: true,
    })
    for (const code of [...conditions!, ...audit!]) assert.match(code, /^INVALID_|^VALUE_TOO_LARGE/)
    assert.equal(conditions![2], 'INVALID_ARGUMENT')
  })

  test(`an oversized transaction is refused before it is held, and writes nothing, ${where}`, async (t) => {
    const body = `
      const codes = []
      const beforeMiB = peakMiB()
      for (const value of [Buffer.alloc(1e6, 1), 'x'.repeat(1e6)]) {
        const puts = range(490, (at) => ({ op: 'put', key: 'k' + at, value }))
        codes.push(await codeOf(() => db.txn({ success: puts })))
        gc()
        codes.push(await codeOf(() => db.txn(async (tx) => {
          for (const { key } of puts) if ((await codeOf(() => tx.put(key, value))) !== 'ok') return
        })))
        gc()
      }
      codes.push(await codeOf(() => db.txn((tx) => { for (let at = 0; at < 1e9; at++) tx.delete('k' + at) })))
      return { codes: [...new Set(codes)], isWritten: (await db.get('k0')) !== undefined, isSmall: peakMiB() - beforeMiB < 380 }`
    const expected = { codes: ['BATCH_TOO_LARGE'], isWritten: false, isSmall: true }
    assert.deepEqual(await outputOf(t, body, isClient), expected)
  })
}

test('a schedule takes little heap, even if its expression names a year', async (t) => {
  const body = `
    const heapUsed = () => (gc(), process.memoryUsage().heapUsed)
    const schedule = (at) => db.schedule('job' + at, \`0 \${at % 60} \${at % 23} 1 1 * 2999\`, () => {})
    await schedule(400)
    const beforeBytes = heapUsed()
    await Promise.all(range(400, schedule))
    return (heapUsed() - beforeBytes) / 400`
  const bytes = (await outputOf(t, body)) as number
  assert.ok(bytes < 40_000, `${bytes} bytes for each schedule`)
})
