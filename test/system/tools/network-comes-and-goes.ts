// Runs in its own network namespace, where it creates and deletes the only interface. Prints its
// observations.
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { open, type Config } from '../../../runtime/index.ts'
import { multicastDiscovery } from '../../../runtime/discovery/multicast.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { until } from '../../support/until.ts'

const ip = (command: string): unknown => execFileSync('ip', command.split(' '), { stdio: 'inherit' })
function connectNetwork(): void {
  ip('link add d0 type veth peer name d1')
  ip('address add 10.9.9.1/24 dev d0')
  ip('link set d1 up')
  ip('link set d0 up')
  ip('route add 224.0.0.0/4 dev d0')
}

const problems: string[] = []
const node = (name: string): ReturnType<typeof multicastDiscovery> =>
  multicastDiscovery(
    {
      cluster: 'test',
      incarnation: name,
      address: `${name}:4100`,
      minIntervalMs: 20,
      maxIntervalMs: 50,
      forgetMs: 500,
      report: (problem) => problems.push(problem),
    },
    systemPorts,
  )
const [a, b] = [node('a'), node('b')]
const see = (found: boolean): Promise<true> =>
  until(`the nodes find each other: ${found}`, () =>
    [a, b].every((each) => each.candidates().length === Number(found)),
  )

const dir = mkdtempSync(join(tmpdir(), 'concord-network-'))
const config: Config = {
  storage: { dir },
  log: { level: 'silent' },
  timeoutMs: 60_000,
  cluster: {
    name: 'test',
    expect: 1,
    discovery: { multicast: true },
    listen: '0.0.0.0:0',
    advertise: '10.9.9.1:4100',
    secret: 'a secret for this test alone',
  },
}
/** Opens a node on the data, and writes. */
async function writes(): Promise<void> {
  const db = await open(config)
  await db.put('a', 1)
  await db.close()
}

await Promise.all([a.start(), b.start()])
console.log(`${problems.length} problems`)
connectNetwork()
await see(true)
await writes()
ip('link delete d0')
await see(false)
await writes()
connectNetwork()
await see(true)
await Promise.all([a.close(), b.close()])
rmSync(dir, { recursive: true })
console.log('found again')
process.exit()
