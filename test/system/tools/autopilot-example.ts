// Runs as process 1 of its own namespaces: starts docs/examples/autopilot as its Compose file does, stops all instances, and
// starts new ones. Prints the responses to one visitor.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { until } from '../../support/until.ts'
import { addressOf, createNetwork, inPod } from '../chaos/deploys/network.ts'
import { EXAMPLE, composeEnvironment } from '../deploy/autopilot-example.ts'

const dir = process.argv[2]!
const dns = await createNetwork()
const running = new Set<string>()
const publish = () =>
  dns.records.set(
    'app',
    [...running].map((address) => ({ type: 'A', address })),
  )

async function start(serial: number) {
  const place = { name: `app-${serial}`, address: addressOf(serial), link: `link${serial}` }
  const own = join(dir, place.name)
  mkdirSync(own)
  const directories = { CONCORD_DATA_DIR: join(own, 'data'), CONCORD_BACKUP_DIR: join(dir, 'backups') }
  const child = spawn('unshare', inPod(place, own, [process.execPath, 'app.ts']), {
    cwd: EXAMPLE,
    env: { ...process.env, NODE_ENV: 'production', ...composeEnvironment(), ...directories },
    stdio: ['ignore', 2, 2],
  })
  const exited = once(child, 'exit')
  running.add(place.address)
  publish()
  const url = `http://${place.address}:3000`
  await until(`${place.name} is ready`, async () => {
    assert.equal(child.exitCode, null)
    return (await fetch(`${url}/readyz`).catch(() => undefined))?.ok === true
  })
  const stop = async (): Promise<void> => {
    // A connection that is in use at SIGTERM must not stay alive: the store would never close.
    const busy = connect(3000, place.address)
    await new Promise((sent) => busy.write('GET /livez HTTP/1.1\r\nHost: app\r\n', sent))
    // A round trip on another connection, so that the server has read those lines.
    await fetch(`${url}/livez`)
    child.kill('SIGTERM')
    await until(`${place.name} stops listening`, () =>
      fetch(`${url}/livez`, { headers: { connection: 'close' } }).then(
        () => false,
        () => true,
      ),
    )
    busy.write('\r\n')
    assert.match(await text(busy), /^HTTP\/1.1 200 .*Connection: close/s)
    assert.deepEqual(await exited, [0, null])
    running.delete(place.address)
    publish()
  }
  return { url, stop }
}

let cookie = ''
for (const serials of [
  [1, 2, 3],
  [4, 5, 6],
]) {
  const instances = await Promise.all(serials.map(start))
  for (const { url } of instances) {
    const response = await fetch(url, { headers: { cookie } })
    cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie
    console.log(await response.text())
  }
  await Promise.all(instances.map(({ stop }) => stop()))
}
process.exit()
