/** The environment of a run, which is reported with its results. */
import { spawnSync } from 'node:child_process'
import { readFile, statfs } from 'node:fs/promises'
import { cpus, loadavg, release, tmpdir, totalmem } from 'node:os'
import { VERSION } from '../engine/helpers/version.ts'
import { locate } from '../test/support/postgres/daemon.ts'
import { versionOfServer } from './servers.ts'

export interface Environment {
  readonly concord: string
  /** Ends in `-dirty` if tracked files differ from it. Absent outside of a clone. */
  readonly commit?: string | undefined
  readonly node: string
  readonly v8: string
  readonly platform: string
  readonly cpu: string
  readonly cores: number
  readonly memoryGiB: number
  readonly directory: string
  readonly filesystem: string
  /** Load of the machine when the run began, and when it ended. */
  loadAverage: number[]
  loadAverageAtEnd?: number[]
  readonly versions: Readonly<Record<string, string>>
}

const PACKAGES = [
  'tinybench',
  'hdr-histogram-js',
  'msgpackr',
  'lmdb',
  'classic-level',
  'ioredis',
  'connect-redis',
  'rate-limit-redis',
  'etcd3',
  'pg',
]
const SERVERS = ['redis-server', 'etcd']
const FILESYSTEMS: Readonly<Record<number, string>> = {
  0xef53: 'ext4',
  0x58465342: 'xfs',
  0x9123683e: 'btrfs',
  0x01021994: 'tmpfs (fsync does nothing here)',
  0x794c7630: 'overlayfs',
}

function currentCommit(): string | undefined {
  const args = ['describe', '--always', '--dirty', '--abbrev=8', '--exclude=*']
  const { status, stdout } = spawnSync('git', args, { cwd: import.meta.dirname, encoding: 'utf8' })
  return status === 0 ? stdout.trim() : undefined
}

export async function environment(): Promise<Environment> {
  const { type } = await statfs(tmpdir())
  return {
    concord: VERSION,
    commit: currentCommit(),
    node: process.version,
    v8: process.versions.v8,
    platform: `${process.platform} ${process.arch} ${release()}`,
    cpu: cpus()[0]?.model ?? 'unknown',
    cores: cpus().length,
    memoryGiB: Math.round(totalmem() / 2 ** 30),
    directory: tmpdir(),
    filesystem: FILESYSTEMS[type] ?? `0x${type.toString(16)}`,
    loadAverage: loadavg().map((load) => Math.round(load * 100) / 100),
    versions: Object.fromEntries([
      ...(await Promise.all(PACKAGES.map(async (name) => [name, await versionOf(name)]))),
      ['SQLite', process.versions['sqlite'] ?? 'not installed'],
      ...SERVERS.map((name) => [name, versionOfServer(name) ?? 'not installed']),
      ['PostgreSQL', versionOfPostgres() ?? 'not installed'],
    ]),
  }
}

/** Undefined if the server is not installed. */
export function versionOfPostgres(): string | undefined {
  try {
    return versionOfServer(locate('postgres'))
  } catch {
    return undefined
  }
}

async function versionOf(name: string): Promise<string> {
  try {
    const path = new URL(`../node_modules/${name}/package.json`, import.meta.url)
    return (JSON.parse(await readFile(path, 'utf8')) as { version: string }).version
  } catch {
    return 'not installed'
  }
}
