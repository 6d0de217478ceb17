/** SeaweedFS, as packaged by conda-forge: a real S3 server, on 127.0.0.1. */
import { mkdtemp, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freePorts } from '../../support/ports.ts'
import { type S3Service, startService, statusOf } from './s3-service.ts'

const SERVICES = ['master', 'volume', 'filer', 's3']

/** Starts a server without buckets that accepts only these keys. Rejects with its log if it does not start. */
export async function startSeaweed(accessKey: string, secretKey: string): Promise<S3Service> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-seaweed-'))
  const identities = [{ name: 'test', credentials: [{ accessKey, secretKey }], actions: ['Admin'] }]
  await writeFile(join(dir, 's3.json'), JSON.stringify({ identities }))
  const ports = await freePorts(2 * SERVICES.length)
  const urlOf = (service: string): string => `http://127.0.0.1:${ports[2 * SERVICES.indexOf(service)]}`
  return startService('weed', {
    endpoint: urlOf('s3'),
    dir,
    args: [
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
    // It has no option for the place of these sockets, and ignores TMPDIR.
    otherFiles: SERVICES.map((service, at) => `/tmp/seaweedfs-${service}-grpc-${ports[2 * at + 1]}.sock`),
    // The master assigns space only once the volume server has joined it.
    isReady: async () =>
      (await statusOf(urlOf('s3'))) === 403 && (await statusOf(`${urlOf('master')}/dir/assign`)) === 200,
  })
}
