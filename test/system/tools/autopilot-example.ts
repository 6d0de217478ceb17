// Runs as process 1 of its own namespaces: starts docs/examples/autopilot with the variables of one of its manifests, stops all
// instances, and starts new ones. Prints the responses to one visitor.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import S3rver from 's3rver'
import { until } from '../../support/until.ts'
import { GATEWAY, addressOf, createNetwork, inPod } from '../chaos/deploys/network.ts'
import { EXAMPLE, composeEnvironment, podEnvironment } from '../deploy/autopilot-example.ts'
import { busyClients } from './busy-clients.ts'

const [manifest, dir] = process.argv.slice(2) as [string, string]
const dns = await createNetwork()
const variables = manifest === 'compose.yaml' ? composeEnvironment() : podEnvironment()

/** Serves the bucket. Returns what a platform gives the SDK of AWS, and Concord does not read. */
async function startBucket(name: string): Promise<Record<string, string>> {
  const directory = join(dir, 'buckets')
  await new S3rver({
    address: GATEWAY,
    port: 9000,
    silent: true,
    directory,
    configureBuckets: [{ name }],
  }).run()
  return {
    AWS_ENDPOINT_URL_S3: `http://${GATEWAY}:9000`,
    AWS_ACCESS_KEY_ID: 'S3RVER',
    AWS_SECRET_ACCESS_KEY: 'S3RVER',
    AWS_EC2_METADATA_DISABLED: 'true',
  }
}

const bucket = variables['CONCORD_BACKUP_S3_BUCKET']
const ofPlatform = bucket === undefined ? {} : await startBucket(bucket)
/** Gives a pod an empty /var/lib/app. Only with Compose does /var/backups outlive it. */
const VOLUMES = 'mount --bind "$0" /var/lib; mount --bind "$1" /var/backups; shift; exec "$@"'
/** On a busy machine a call can outlast its default of 5 s, and a handover its 20 s. */
const LIMITS = { CONCORD_TIMEOUT_MS: '60000', CONCORD_AUTOPILOT_LEAVE_MS: '60000' }
/** For three processes to start, find each other and restore the backup. */
const READY_MS = 180_000
const PROBE_PAUSE_MS = 200
const running = new Set<string>()
const publish = () =>
  dns.records.set(
    variables['CONCORD_CLUSTER_DISCOVERY_DNS']!.split(':')[0]!,
    [...running].map((address) => ({ type: 'A', address })),
  )

async function start(serial: number) {
  const place = { name: `app-${serial}`, address: addressOf(serial), link: `link${serial}` }
  const own = join(dir, place.name)
  mkdirSync(own)
  const command = [
    'sh',
    '-ec',
    VOLUMES,
    own,
    manifest === 'compose.yaml' ? dir : own,
    process.execPath,
    'app.ts',
  ]
  const { PATH, NODE_COMPILE_CACHE } = process.env
  const child = spawn('unshare', inPod(place, own, command), {
    cwd: EXAMPLE,
    env: { PATH, NODE_COMPILE_CACHE, NODE_ENV: 'production', ...variables, ...ofPlatform, ...LIMITS },
    stdio: ['ignore', 2, 2],
  })
  const exited = once(child, 'exit')
  running.add(place.address)
  publish()
  const url = `http://${place.address}:3000`
  const isReady = async (): Promise<boolean> => {
    await sleep(PROBE_PAUSE_MS)
    assert.equal(child.exitCode, null)
    return (await fetch(`${url}/readyz`).catch(() => undefined))?.ok === true
  }
  await until(`${place.name} is ready`, isReady, READY_MS)
  const stop = async (): Promise<void> => {
    // A connection that is in use at SIGTERM must not stay alive: the store would never close.
    const busy = connect(3000, place.address)
    await new Promise((sent) => busy.write('GET /livez HTTP/1.1\r\nHost: app\r\n', sent))
    // A round trip on another connection, so that the server has read those lines.
    await fetch(`${url}/livez`)
    const clients = await busyClients(`${url}/livez`, 200)
    child.kill(serial % 2 === 0 ? 'SIGINT' : 'SIGTERM')
    await until(`${place.name} stops listening`, () =>
      fetch(`${url}/livez`, { headers: { connection: 'close' } }).then(
        () => false,
        () => true,
      ),
    )
    await clients.resume()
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
