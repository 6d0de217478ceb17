// Finds the system programs that a test needs and this machine lacks. Only the tests in test/system/tools/ need any.

import { existsSync, globSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { testCodeOf } from '../test-selection.ts'

interface Program {
  /** The package of Debian that has the program, or another source. */
  readonly from: string
  /** Matches the code of a test or helper that starts the program. */
  readonly usedBy: RegExp
  /** The folders in which the tests look for it besides the PATH, as patterns. */
  readonly folders?: readonly string[]
}

const S3_SERVERS = 'node_modules/.cache/s3-servers/bin'

const PROGRAMS: Readonly<Record<string, Program>> = {
  bindfs: { from: "Debian's bindfs", usedBy: /'bindfs'/ },
  'chromium-headless-shell': { from: "Debian's chromium-headless-shell", usedBy: /chromium-headless-shell'/ },
  curl: { from: "Debian's curl", usedBy: /\b(?:command|until) curl / },
  fusermount: { from: "Debian's fuse", usedBy: /'fusermount'/ },
  initdb: {
    from: "Debian's postgresql",
    usedBy: /\/support\/postgres\b/,
    folders: [process.env['POSTGRES_BIN'] || '/usr/lib/postgresql/*/bin'],
  },
  // Every test that creates a network namespace sets it up with `ip`.
  ip: { from: "Debian's iproute2", usedBy: /'unshare'/ },
  minio: { from: "conda-forge's minio-server", usedBy: /'minio'/, folders: [S3_SERVERS] },
  nginx: { from: "Debian's nginx-light", usedBy: /\('nginx'/, folders: ['/usr/sbin'] },
  pgbouncer: {
    from: "Debian's pgbouncer",
    usedBy: /\bstart(?:PgBouncer|PooledPair)\(/,
    folders: ['/usr/sbin'],
  },
  promtool: { from: "Debian's prometheus", usedBy: /'promtool'/ },
  python3: { from: "Debian's python3", usedBy: /'python3'/ },
  'systemd-analyze': { from: "Debian's systemd", usedBy: /'systemd-analyze'/ },
  unshare: { from: "Debian's util-linux", usedBy: /'unshare'/ },
  weed: { from: "conda-forge's seaweedfs", usedBy: /'weed'/, folders: [S3_SERVERS] },
}

/** The names of the programs that a test file starts, by itself or through its helpers. */
export function programsOf(root: string, test: string): string[] {
  const texts = [...testCodeOf(root, [test])]
    .filter(([file]) => file.startsWith('test/system/tools/'))
    .map(([, text]) => text)
  return Object.keys(PROGRAMS).filter((name) => texts.some((text) => PROGRAMS[name]!.usedBy.test(text)))
}

function isInstalled(root: string, name: string): boolean {
  const path = (process.env['PATH'] ?? '').split(delimiter)
  if (path.some((folder) => existsSync(join(folder, name)))) return true
  return (PROGRAMS[name]!.folders ?? []).some(
    (folder) => globSync(`${folder}/${name}`, { cwd: root }).length > 0,
  )
}

/** Each program that the test needs and this machine lacks, with the package that has it. */
export function missingPrograms(root: string, test: string): string[] {
  return programsOf(root, test)
    .filter((name) => !isInstalled(root, name))
    .map((name) => `${name} (in ${PROGRAMS[name]!.from})`)
}
