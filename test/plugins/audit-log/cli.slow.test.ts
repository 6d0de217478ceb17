// `concord audit …`: on the files alone, without a running node, and over the network, where the node reads
// them.

import assert from 'node:assert/strict'
import { symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { AuditEntry, AuditReport } from '../../../runtime/index.ts'
import { commands, launch } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { audited, inWords } from './log.ts'
import { edit, puts, writerFor } from './written.ts'

const inLines = (text: string): AuditEntry[] =>
  text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as AuditEntry)

test('concord audit', async (t) => {
  const { db, dir, log } = await audited(t, { plainKeys: true }, { plugins: { http: { port: 0 } } })
  const { url } = db.plugin('http')
  await writeFile(join(dir, 'concord.config.json'), '{ "plugins": { "audit-log": { "plainKeys": true } } }')
  const run = commands(t, dir)
  await db.put('a', 1)
  await db.put('=b', 1)
  await db.delete('a')
  const head = (await db.audit.verify()).head

  await t.test('reads the log of a remote node', async () => {
    const at = ['--endpoint', url!, '-o', 'jsonl']
    const found = await run(['audit', 'search', '--operation', 'put', ...at])
    assert.deepEqual(inWords(inLines(found.stdout), 'operation', 'key'), ['put =b', 'put a'], found.stderr)
    const verified = await run(['audit', 'verify', ...at])
    assert.deepEqual([verified.code, (JSON.parse(verified.stdout) as AuditReport).result], [0, 'intact'])
    const shown = await run(['audit', 'search', '--key', 'a', '--endpoint', url!, '-o', 'table'])
    assert.match(
      shown.stdout,
      /^\S+Z  ok {9}delete {8}a  by -  via application  at n1  revision \d+\n\S+Z  ok {9}put {11}a  by .*\n$/,
    )
    const csv = await run(['audit', 'export', '--format', 'csv', ...at])
    assert.match(csv.stdout, /^\ufeff?timestamp,operation,[^]*,'=b,/)
  })

  await t.test('follows new entries', async () => {
    const tail = launch(t, ['audit', 'tail', '--limit', '1', '-f', '-o', 'jsonl'], { cwd: dir })
    const heard = Promise.withResolvers<string>()
    let text = ''
    tail.child.stdout!.on('data', (chunk: Buffer) => {
      text += chunk.toString()
      if (text.split('\n').length === 2) void db.audit.rotate().then(() => db.put('later', 1))
      if (text.includes('"later"')) heard.resolve(text)
    })
    assert.deepEqual(inWords(inLines(await heard.promise), 'operation', 'key'), [
      'delete a',
      'audit.rotate -',
      'put later',
    ])
    tail.child.kill()
  })

  await t.test(
    'refuses options that a remote node would ignore, and compares its log with an earlier head',
    async () => {
      for (const args of [
        ['search', '--dir', '.'],
        ['tail', '--dir', '.'],
        ['export', '--dir', '.'],
        ['verify', '--key-file', 'x'],
      ]) {
        const { code, stderr } = await run(['audit', ...args, '--endpoint', url!])
        assert.deepEqual([code, stderr.includes('found together with --endpoint')], [2, true], args.join(' '))
      }
      const codes = []
      for (const known of [
        `${head.seq}:${head.hash}`,
        `${head.seq}:${'0'.repeat(64)}`,
        `${head.seq + 999}:${head.hash}`,
        'x',
      ])
        codes.push((await run(['audit', 'verify', '--head', known, '--endpoint', url!])).code)
      assert.deepEqual(codes, [0, 9, 9, 2])
    },
  )

  await t.test('follows the log of a remote node', async () => {
    const tail = launch(t, ['audit', 'tail', '--limit', '1', '--follow', '--endpoint', url!, '-o', 'jsonl'], {
      cwd: dir,
    })
    const heard = Promise.withResolvers<string>()
    let text = ''
    tail.child.stdout!.on('data', (chunk: Buffer) => {
      if (text === '') void db.audit.log({ operation: 'remote' })
      text += chunk.toString()
      if (text.includes('"remote"')) heard.resolve(text)
    })
    assert.equal(inLines(await heard.promise).length, 2)
    tail.child.kill()
  })

  await db.close()

  await t.test('reads the files when no node runs', async () => {
    const search = await run(['audit', 'search', '--key', 'a', '--since', '1h', '-o', 'jsonl'])
    assert.deepEqual(
      inWords(inLines(search.stdout), 'operation', 'key'),
      ['delete a', 'put a'],
      search.stderr,
    )
    const tail = await run(['audit', 'tail', '--limit', '2', '-o', 'jsonl', '--operation', 'put'])
    assert.deepEqual(inWords(inLines(tail.stdout), 'key'), ['=b', 'later'])
    const exported = await run(['audit', 'export'])
    assert.ok(inLines(exported.stdout).length > 5)
    // Without the config, with the directory alone.
    const elsewhere = await run(['audit', 'export', '--dir', log], { cwd: join(dir, 'data') })
    assert.equal(elsewhere.stdout, exported.stdout)
  })

  await t.test(
    'names invalid arguments, and does not treat an empty directory as an intact log',
    async () => {
      await symlink('loop', join(dir, 'loop'))
      for (const [line, message] of [
        ['search --result fine', /result: found "fine", expected ok or error/],
        ['search --since 1h --from 2026-01-31', /since: found together with from, expected only one of them/],
        ['search --from 2026-02-31x', /from: found "2026-02-31x", expected a time such as/],
        [
          'search --from 2026-01-31 --to 2026-01-31',
          /to: found "2026-01-31", the start of that day, expected a time after 2026-01-31T00:00/,
        ],
        [
          'export --from 2026-01-31T15:00 --to 2026-01-31T14:00',
          /to: found "2026-01-31T14:00", expected a time after 2026-01-31T15:00/,
        ],
        ['verify --dir nowhere', /dir: found no audit log in nowhere, expected files such as/],
        [
          'verify --data data/audit',
          /dir: found no audit log in .+ If the log is in another directory, use --dir DIR/,
        ],
        ['verify --dir loop', /dir: ELOOP/],
        ['verify --head 5:ab', /head: found "5:ab", expected SEQ:HASH/],
        ['verify --key-file none', /key-file: ENOENT/],
      ] as const) {
        const { code, stderr } = await run(['audit', ...line.split(' ')])
        assert.match(stderr, message)
        assert.equal(code, 2, line)
      }
    },
  )

  await t.test('requires the key of a signed log, instead of reporting it as altered', async () => {
    const signed = await temporary(t)
    const key = 'a key of the tests'
    const writer = writerFor(signed, { key })
    writer.append(puts(['a']))
    writer.close()
    const { code, stderr } = await run(['audit', 'verify', '--dir', signed])
    assert.notEqual(code, 9)
    assert.match(stderr, /key-file: found none, expected the key that signed the log/)
    await writeFile(join(signed, 'key'), key)
    assert.equal((await run(['audit', 'verify', '--dir', signed, '--key-file', join(signed, 'key')])).code, 0)
  })

  await t.test('takes the key from its variable without a config', async () => {
    const cwd = await temporary(t)
    const key = 'a key of the tests'
    const writer = writerFor(cwd, { key })
    writer.append(puts(['a']))
    writer.close()
    const options = { cwd, env: { CONCORD_AUDIT_LOG_KEY: key } }
    const pruned = await run(['audit', 'prune', '0', '--yes', '--dir', cwd], options)
    assert.match(pruned.stdout, /audit_2026-01-31\.jsonl/, pruned.stderr)
    const verified = await run(['audit', 'verify', '--dir', cwd], options)
    assert.equal(verified.code, 0, verified.stderr)
  })

  await t.test('has an exit code for each result of verify', async () => {
    const verify = async (...more: string[]) => {
      const { code, stdout } = await run(['audit', 'verify', ...more])
      return [code, (JSON.parse(stdout) as AuditReport).result]
    }
    const known = `${head.seq}:${head.hash}`
    assert.deepEqual(await verify('--head', known), [0, 'intact'])
    assert.deepEqual(await verify('--head', `${head.seq}:${'0'.repeat(64)}`), [9, 'altered'])
    const [last] = (await run(['audit', 'export'])).stdout.trim().split('\n').reverse()
    const name = `audit_${(JSON.parse(last!) as AuditEntry).timestamp.slice(0, 10)}_2.jsonl`
    await writeFile(join(log, name), '{"v":1,"seq"', { flag: 'a' })
    assert.deepEqual(await verify(), [8, 'incomplete'])
    await edit(log, name, (lines) => lines.slice(1))
    assert.deepEqual(await verify(), [9, 'altered'])
  })
})
