/** `concord dev` as a user runs it: what it shows, what its keys do, and that it leaves nothing behind. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { type Remote, connect } from '../../../runtime/index.ts'
import { bin, commands } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { type Session, isGone, pidsIn, session } from './session.ts'

/** A call may wait for the start of another process. */
const LONG = { timeoutMs: 30_000 }

/** The leader by now: a busy machine may have changed it more often than the test. */
const leaderIn = ({ said }: Session): string => [...said.matchAll(/(n\d) leads/g)].at(-1)![1]!

async function nodeAt(t: TestContext, cwd: string, name: string): Promise<Remote> {
  const remote = await connect(join(cwd, '.concord-dev', name))
  atEnd(t, () => remote.close())
  return remote
}

describe('concord dev', () => {
  test('three nodes survive a killed or isolated leader, and clean up', async (t) => {
    const cwd = await temporary(t)
    const dev = session(t, cwd, ['dev'])
    await dev.hear(/3 nodes on this machine\n {2}data +\.concord-dev\/n1/)
    await dev.hear(/n\d leads \(term \d+\)/)
    const [ready] = await dev.hear(/ready\n[^]* put hello world --data \.concord-dev\/n1\n/)
    const consoleOf = (name: string): string =>
      new RegExp(`(http\\S+/console)  \\(${name}\\)`).exec(ready)![1]!

    const second = await commands(t, cwd)(['dev'])
    assert.equal(second.code, 5)
    assert.match(second.stderr, /^DIRECTORY_LOCKED: .*\.concord-dev is in use by process \d+/)

    const first = leaderIn(dev)
    const others = ['n1', 'n2', 'n3'].filter((name) => name !== first)
    const remote = await nodeAt(t, cwd, others[0]!)
    await remote.put('k', 1, LONG)
    dev.press(`${first.slice(1)}\nk\n`)
    await dev.hear(new RegExp(`${first} {2}killed`))
    await until('another node leads', () => leaderIn(dev) !== first)
    await remote.put('k', 2, LONG)
    dev.press('r\n')
    await dev.hear(new RegExp(`${first} {2}follower`))
    const returned = await nodeAt(t, cwd, first)
    assert.equal(await returned.get('k', LONG), 2)
    assert.match(await (await fetch(consoleOf(first))).text(), /<title>Concord</)

    const next = leaderIn(dev)
    dev.press(`${next.slice(1)}x\n`)
    await dev.hear(new RegExp(`${next} {2}\\S+, cut off`))
    await until('another node leads', () => leaderIn(dev) !== next)
    dev.press('h')
    await dev.hear(new RegExp(`${next} {2}follower \\(`))
    dev.press('t')
    await dev.hear(new RegExp(`${next} leads`))

    dev.press('?\nq\n')
    assert.equal(await dev.ended, 0)
    assert.match(dev.complained, /unknown key "\?"\. .* q quit/)
    assert.deepEqual(
      pidsIn(dev.said).filter((pid) => !isGone(pid)),
      [],
    )
    const left = readdirSync(join(cwd, '.concord-dev'), { recursive: true, encoding: 'utf8' })
    // An empty .lock remains by design; it names no process.
    assert.deepEqual(
      left.filter((path) => /\/lock|\.sock|endpoint$/.test(path)),
      [],
    )
  })

  test('nodes end with it, even paused ones, and have their data at the next start', async (t) => {
    const cwd = await temporary(t)
    const dev = session(t, cwd, ['dev', '--nodes', '2'])
    await dev.hear(/ready/)
    await (await nodeAt(t, cwd, 'n1')).put('k', 'kept', LONG)
    dev.press('2p')
    await dev.hear(/n2 {2}paused/)
    dev.child.kill('SIGKILL')
    await dev.ended
    const pids = pidsIn(dev.said)
    assert.equal(pids.length, 2)
    await until('the processes are gone', () => pids.every(isGone))

    const hasty = session(t, cwd, ['dev'])
    await hasty.hear(/n2 {2}starting .*\n/)
    hasty.child.kill('SIGKILL')
    await until('the processes are gone', () => pidsIn(hasty.said).every(isGone))

    const again = session(t, cwd, ['dev', '-o', 'json'])
    const [line] = await again.hear(/\{"event":"ready".*\n/)
    const { nodes } = JSON.parse(line) as { nodes: { name: string; data: string }[] }
    assert.deepEqual(
      nodes.map(({ data }) => data),
      [1, 2].map((at) => join(cwd, '.concord-dev', `n${at}`)),
    )
    assert.equal(await (await nodeAt(t, cwd, 'n2')).get('k', LONG), 'kept')
    again.child.kill('SIGTERM')
    assert.equal(await again.ended, 0)
    for (const each of again.said.trim().split('\n')) JSON.parse(each)
  })

  test('a startup error is printed once and sets the exit code', async (t) => {
    const cwd = await temporary(t)
    writeFileSync(join(cwd, 'concord.config.json'), '{ "storage": { "fsync": "sometimes" } }')
    const run = commands(t, cwd)
    const bad = await run(['dev', '--nodes', '2'])
    assert.equal(bad.code, 2, bad.stderr)
    assert.equal(bad.stderr.match(/CONFIG_INVALID/g)?.length, 1)
    const many = await run(['dev', '--nodes', '10'])
    assert.equal(many.code, 2)
    assert.match(many.stderr, /--nodes: found "10", expected a number from 1 to 9/)
    // The file `.lock` always stays. It names no holder, and the operating system releases its lock.
    const paths = readdirSync(cwd, { recursive: true, encoding: 'utf8' })
    const gone = paths.filter((path) => /lock/.test(path) && !path.endsWith('.lock'))
    assert.deepEqual(gone, [])
  })

  test('on a terminal: the table fits, keys work, settings are restored', async (t) => {
    if (spawnSync('script', ['--version']).status !== 0) return t.skip('there is no script(1) here')
    const cwd = await temporary(t)
    const line = `stty cols 80; stty -g; '${process.execPath}' '${bin}' dev --nodes 1; echo code $?; stty -g`
    const dev = session(t, cwd, [line, '/dev/null'], ['script', '-qec'])
    await dev.hear(/> n1 +leader +1 +\d+ +0 +\d+\r\n/)
    dev.press('p')
    await dev.hear(/> n1 +paused/)
    dev.press('c')
    await dev.hear(/> n1 +leader/)
    dev.press('\u0003')
    await dev.hear(/code 0/)
    assert.equal(await dev.ended, 0)
    const settings = dev.said.trim().split('\r\n')
    assert.equal(settings.at(-1), settings[0])
    // oxlint-disable-next-line no-control-regex
    const lines = dev.said.replaceAll(/\u001b\[\d*[A-Z]|\r/g, '').split('\n')
    const wide = lines.slice(1, -2).filter((each) => each.length > 80)
    assert.deepEqual(wide, [])
  })
})
