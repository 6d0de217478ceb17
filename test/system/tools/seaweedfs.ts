/** SeaweedFS, as packaged by conda-forge: a real S3 server, on 127.0.0.1. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

/** Where `.ci/run` installs it. A `weed` on the `PATH` is the second choice. */
const INSTALLED = 'node_modules/.cache/seaweedfs'
const SERVICES = ['master', 'volume', 'filer', 's3']
/** Its start takes several seconds even on an idle machine. */
const START_MS = 180_000

export interface Seaweed {
  /** The URL of its S3 service. */
  readonly endpoint: string
  /** Ends the server, and removes its files. */
  stop(): Promise<void>
}

/** Starts a server without buckets that accepts only these keys. Rejects with its log if it does not start. */
export async function startSeaweed(accessKey: string, secretKey: string): Promise<Seaweed> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-seaweed-'))
  const identities = [{ name: 'test', credentials: [{ accessKey, secretKey }], actions: ['Admin'] }]
  await writeFile(join(dir, 's3.json'), JSON.stringify({ identities }))
  const ports = await freePorts(2 * SERVICES.length)
  const urlOf = (service: string): string => `http://127.0.0.1:${ports[2 * SERVICES.indexOf(service)]}`
  const bin = fileURLToPath(new URL(`../../../${INSTALLED}/bin`, import.meta.url))
  const child = spawn(
    'weed',
    [
      '-logtostderr',
      'server',
      `-dir=${dir}`,
      '-ip=127.0.0.1',
      '-ip.bind=127.0.0.1',
      ...SERVICES.flatMap((service, at) => [
        `-${service}.port=${ports[2 * at]}`,
        `-${service}.port.grpc=${ports[2 * at + 1]}`,
      ]),
      '-master.telemetry=false',
      // A single master, which needs no election.
      '-master.peers=none',
      // Each bucket takes seven volumes.
      '-volume.max=100',
      '-volume.minFreeSpace=0',
      '-filer.localSocket=filer.sock',
      '-s3',
      '-s3.config=s3.json',
      '-s3.localSocket=s3.sock',
      '-s3.port.iceberg=0',
    ],
    {
      cwd: dir,
      env: { PATH: bin + delimiter + process.env['PATH'], HOME: dir, TMPDIR: dir },
      stdio: ['ignore', 'ignore', 'pipe'],
    },
  )
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => (log += chunk.toString()))
  const ended = new Promise((resolve) => child.once('close', resolve))
  const kill = (): boolean => child.kill('SIGKILL')
  process.once('exit', kill)
  const stop = async (): Promise<void> => {
    process.off('exit', kill)
    kill()
    await ended
    // It has no option for the place of these sockets, and ignores TMPDIR.
    const sockets = SERVICES.map((service, at) => `/tmp/seaweedfs-${service}-grpc-${ports[2 * at + 1]}.sock`)
    for (const path of [dir, ...sockets]) await rm(path, { recursive: true, force: true })
  }
  const statusOf = (url: string): Promise<number | undefined> =>
    fetch(url).then(
      (response) => response.arrayBuffer().then(() => response.status),
      () => undefined,
    )
  try {
    await once(child, 'spawn').catch((cause: unknown) => {
      throw new Error(`cannot run weed: ".ci/run tools" installs SeaweedFS in ${INSTALLED}`, { cause })
    })
    const isReady = async (): Promise<boolean> => {
      if (child.exitCode !== null) throw new Error(`weed ended with ${child.exitCode}`)
      // The master assigns space only once the volume server has joined it.
      return (
        (await statusOf(urlOf('s3'))) === 403 && (await statusOf(`${urlOf('master')}/dir/assign`)) === 200
      )
    }
    await until('SeaweedFS is ready', isReady, START_MS)
  } catch (cause) {
    await stop()
    throw new Error(`${(cause as Error).message}\n${log.slice(-4000)}`, { cause })
  }
  return { endpoint: urlOf('s3'), stop }
}
