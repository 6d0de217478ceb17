/**
 * What operators see of a cluster with members of another build and of this one.
 *
 * `members`, `status`, `doctor`, the console's data and the metrics must have each member's version. The commands of
 * both builds must exit with 0.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import type * as Concord from '../../../runtime/index.ts'
import { freePorts } from '../../support/ports.ts'
import { variants } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'
import { childEnvironment } from './process.ts'

const timeoutMs = 60_000
const [EARLIER, CURRENT] = [0, 1]

const load = (build: string): Promise<typeof Concord> =>
  import(pathToFileURL(resolve(build, 'dist/runtime/index.js')).href)

/**
 * Throws unless `members`, `status`, `doctor`, the console's data and the metrics have the version of each member, and the
 * commands of both builds exit with 0. Resolves to the two versions, which are equal from a release until the next is numbered.
 */
export async function checkVersions(from: string): Promise<string[]> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-upgrade-'))
  const checkouts = [from, join(import.meta.dirname, '../../..')]
  const builds = await Promise.all(checkouts.map(load))
  const versions: string[] = builds.map(({ version }) => version)
  const ports = await freePorts(4)
  const members = { n0: `127.0.0.1:${ports[2]}`, n1: `127.0.0.1:${ports[3]}` }
  const nodes = await Promise.all(
    Object.entries(members).map(([id, listen], at) =>
      builds[at]!.open({
        node: { id },
        storage: { dir: join(dir, id) },
        cluster: { name: 'mixed', secret: 's'.repeat(64), listen, members },
        plugins: { http: { port: ports[at]! }, console: true, prometheus: { listen: false } },
        log: { level: 'error' },
        timeoutMs,
      }),
    ),
  )
  await Promise.all(nodes.map((node) => node.ready({ timeoutMs })))

  /** A member that takes over a second to respond has no version in that list. */
  async function assertListed<Row extends Concord.Member>(
    where: string,
    list: () => Promise<Row[]>,
    versionOf: (row: Row) => string | null,
  ): Promise<void> {
    const rows = await until(`both members respond to ${where}`, async () => {
      const found = await list()
      return found.every((row) => versionOf(row) !== null) && found
    })
    assert.deepEqual(rows.sort((a, b) => a.name.localeCompare(b.name)).map(versionOf), versions, where)
  }
  const ofState = ({ state }: Concord.MemberStatus): string | null => state && state.version

  for (const [at, version] of versions.entries()) {
    const get = async (path: string): Promise<string> => {
      const response = await fetch(`http://127.0.0.1:${ports[at]}${path}`)
      assert.equal(response.status, 200, path)
      return response.text()
    }
    assert.equal(/^concord_build_info\{version="(.*?)"/m.exec(await get('/metrics'))?.[1], version)
    await get('/readyz')
    await get('/console/')
    // The console's view Cluster polls this for its column Version.
    const polled = async () =>
      (JSON.parse(await get('/api/v1/cluster')) as { data: { members: Concord.MemberStatus[] } }).data.members
    await assertListed(`the console of n${at}`, polled, ofState)
  }

  for (const { command, node } of variants(
    [
      { command: CURRENT, node: EARLIER },
      { command: EARLIER, node: CURRENT },
    ],
    [
      { command: CURRENT, node: CURRENT },
      { command: EARLIER, node: EARLIER },
    ],
  )) {
    /** Rejects unless the exit code is 0. */
    const run = async <T>(...verb: string[]): Promise<T> => {
      const bin = resolve(checkouts[command]!, 'dist/runtime/cli/concord.js')
      const args = [
        bin,
        ...verb,
        '--data',
        join(dir, `n${node}`),
        '-o',
        'json',
        '--timeout',
        `${timeoutMs}ms`,
      ]
      const { stdout } = await promisify(execFile)(process.execPath, args, {
        cwd: dir,
        env: childEnvironment(dir),
      })
      return JSON.parse(stdout) as T
    }
    await run('health')
    assert.equal((await run<Concord.Status>('status')).version, versions[node])
    await assertListed('status --cluster', () => run<Concord.MemberStatus[]>('status', '--cluster'), ofState)
    const listed = () => run<(Concord.Member & { version: string | null })[]>('members')
    await assertListed('members', listed, ({ version }) => version)
    const checks = await run<{ check: string; result: string; found: string }[]>('doctor')
    const { result, found } = checks.find(({ check }) => check === 'versions')!
    assert.deepEqual(new Set(found.split(', ')), new Set(versions))
    assert.equal(result, versions[EARLIER] === versions[CURRENT] ? 'ok' : 'warning')
  }
  for (const node of nodes) await node.close()
  await rm(dir, { recursive: true })
  return versions
}
