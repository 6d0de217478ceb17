// A data directory on a real disk: modes, and one process at a time.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  chownSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { fileURLToPath } from 'node:url'

import type { ConcordError } from '../../../core/errors.ts'
import { openFileStorage } from '../../../runtime/storage/file/storage.ts'
import { asNobody, giveToNobody } from '../../support/unprivileged.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { ManualClock } from '../../support/clock.ts'
import { command, recoverOn, seededEntropy } from './fixtures.ts'

const HOLDER = fileURLToPath(new URL('hold-directory.ts', import.meta.url))
const onLinux = process.platform === 'linux'

/** Whatever a test leaves behind when it fails. */
const children: ChildProcess[] = []
let base: string
let dir: string
beforeEach(() => {
  base = mkdtempSync(join(tmpdir(), 'concord-'))
  dir = join(base, 'a', 'data')
})
afterEach(() => {
  for (const child of children.splice(0)) child.kill('SIGKILL')
  rmSync(base, { recursive: true, force: true })
})

let seed = 0
const open = (name = 'n1') =>
  openFileStorage({ dir, name, clock: new ManualClock(), entropy: seededEntropy(++seed) })

/** Another process that holds the directory. */
async function holder() {
  const child = spawn(process.execPath, [HOLDER, dir], { stdio: ['pipe', 'pipe', 'inherit'] })
  children.push(child)
  const [line] = (await once(child.stdout, 'data')) as [Buffer]
  assert.equal(String(line).trim(), 'open')
  return {
    pid: child.pid!,
    async end(signal: NodeJS.Signals) {
      const ended = once(child, 'exit')
      child.kill(signal)
      await ended
    },
  }
}

test('H43: a second process is refused with the pid of the first, before it changes anything; SIGKILL releases the lock', async () => {
  const other = await holder()
  const before = snapshotOf(dir)
  await assert.rejects(open(), {
    code: 'DIRECTORY_LOCKED',
    message: new RegExp(`in use by process ${other.pid}`),
  })
  assert.deepEqual(snapshotOf(dir), before)
  await other.end('SIGKILL')
  const storage = await open()
  await storage.log.recover(0)
  await storage.close(true)
})

function snapshotOf(root: string) {
  // What the holder makes in the background comes and goes.
  const files = (readdirSync(root, { recursive: true }) as string[]).filter(
    (file) => !/zeros|^snapshots|^log$/.test(file),
  )
  return files.sort().map((file) => {
    const { size, mtimeMs, ino } = statSync(join(root, file))
    return { file, size, mtimeMs, ino }
  })
}

test('H43: a second open in the same process is refused, with a hint to use connect()', async () => {
  const storage = await open()
  await assert.rejects(open(), {
    code: 'DIRECTORY_LOCKED',
    retryable: false,
    message: /already open in this process; .*connect\('.*'\) reaches/,
  })
  await storage.close(false)
  await (await open()).close(false)
})

test(
  'H43: a process that cannot see the abstract socket is refused as well',
  { skip: !onLinux },
  async () => {
    // Another network namespace, as another container with the same volume has.
    const other = await holder()
    const script = `import(${JSON.stringify(new URL('hold-directory.ts', import.meta.url).href)})`
    const child = spawn('unshare', ['--net', '--map-root-user', process.execPath, '-e', script, 'x', dir], {
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    let output = ''
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (text: Buffer) => (output += String(text)))
    await new Promise((resolve) => child.once('close', resolve).once('error', resolve))
    await other.end('SIGKILL')
    if (/unshare/.test(output)) return
    assert.match(output, new RegExp(`DIRECTORY_LOCKED.*process ${other.pid}`))
  },
)

test('a stale lock file and a stale socket do not prevent a start', async () => {
  const storage = await open()
  await storage.close(false)
  writeFileSync(join(dir, 'lock'), JSON.stringify({ pid: 1, startTime: '0', bootId: 'x' }))
  writeFileSync(join(dir, 'lock.sock'), '')
  await (await open()).close(false)
})

test('modes keep other users out, and a directory that others can write to is refused', async () => {
  const storage = await open()
  await storage.log.recover(0)
  await storage.log.append({ entries: [command(1, 1, 'a')], mustSync: true })
  await storage.close(true)
  assert.equal(statSync(dir).mode & 0o777, 0o700)
  for (const file of readdirSync(dir, { recursive: true }) as string[]) {
    const stat = statSync(join(dir, file))
    if (stat.isFile()) assert.equal(stat.mode & 0o777, 0o600, file)
    if (stat.isDirectory()) assert.equal(stat.mode & 0o777, 0o700, file)
  }
  chmodSync(dir, 0o777)
  await assert.rejects(open(), { code: 'INVALID_OPTION', message: /mode 777/ })
})

test('the directory of another node is refused, with both names', async () => {
  await (await open('n1')).close(false)
  await assert.rejects(open('n2'), { code: 'IDENTITY_MISMATCH', message: /node n1, but node\.id is n2/ })
  assert.match(readFileSync(join(dir, 'identity.json'), 'utf8'), /"name": "n1"/)
})

test('a damaged identity is refused, not replaced', async () => {
  await (await open()).close(false)
  const path = join(dir, 'identity.json')
  const text = readFileSync(path, 'utf8')
  for (let at = 0; at < text.length; at++) {
    const bent = Buffer.from(text)
    bent[at]! ^= 1
    writeFileSync(path, bent)
    await assert.rejects(open(), { code: 'CORRUPTED', message: /identity\.json/ }, `bent at ${at}`)
  }
})

test('a path that is a file is refused', async () => {
  mkdirSync(join(base, 'a'))
  writeFileSync(dir, 'a file')
  await assert.rejects(open(), {
    code: 'STORAGE_FAILED',
    outcome: 'not-applied',
    message: `storage.dir is a file: ${dir}`,
  })
})

test('a permission error names owner, mode and user', async () => {
  await (await open()).close(true)
  for (const above of [base, join(base, 'a')]) chmodSync(above, 0o755)
  if (process.geteuid?.() !== 0) chmodSync(dir, 0)
  await asNobody(async () => {
    await assert.rejects(open(), {
      code: 'STORAGE_FAILED',
      outcome: 'not-applied',
      message:
        /^storage\.dir: no permission: \S+ belongs to user \d+, mode [07]00; this process is user (\d+)\. As root: mkdir -p (\S+) && chown -R \1 \2$/,
    })
  })
  chmodSync(dir, 0o700)
  // A refused start holds no lock: neither on this directory nor on a later one with the same inode number.
  await (await open()).close(true)
})

test(
  'the socket of a killed process of another user is reported as a missing permission',
  { skip: process.platform !== 'linux' },
  async () => {
    await (await open()).close(true)
    for (const above of [base, join(base, 'a')]) chmodSync(above, 0o755)
    await giveToNobody(dir)
    const program = "net.createServer().listen('lock.sock', () => process.kill(process.pid, 'SIGKILL'))"
    spawnSync(process.execPath, ['-e', program], { cwd: dir })
    chmodSync(join(dir, 'lock.sock'), 0)
    await asNobody(() =>
      assert.rejects(open(), {
        code: 'STORAGE_FAILED',
        message: /no permission: \S+\/lock\.sock belongs to user \d+.* chown -R /,
      }),
    )
  },
)

test('an unreadable segment is reported with path, cause and remedy', async () => {
  const before = await open()
  await before.log.recover(0)
  await before.close(true)
  const [name] = readdirSync(join(dir, 'log')).filter((each) => each.startsWith('segment-'))
  const segment = join(dir, 'log', name!)
  for (const above of [base, join(base, 'a')]) chmodSync(above, 0o755)
  await giveToNobody(dir)
  if (process.geteuid?.() === 0) chownSync(segment, 0, 0)
  else chmodSync(segment, 0)
  await asNobody(async () => {
    const storage = await open()
    await assert.rejects(storage.log.recover(0), (error: ConcordError) => {
      assert.equal(error.code, 'STORAGE_FAILED')
      assert.ok(error.message.startsWith(`cannot recover ${join(dir, 'log')}: EACCES: `), error.message)
      assert.ok(error.message.includes(segment), error.message)
      assert.match(error.message, /\. Give it to the user who runs the node, or run the node as its owner$/)
      return true
    })
    await storage.close(false)
  })
})

test('a segment with a read error is named, although the system’s error does not name it', async () => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  await storage.close(true)
  const real = disk.open.bind(disk)
  disk.open = async (path, mode, options) => {
    const file = await real(path, mode, options)
    if (!path.includes('segment')) return file
    return Object.assign(file, {
      read: () => Promise.reject(Object.assign(new Error('EIO: i/o error, read'), { code: 'EIO' })),
    })
  }
  await assert.rejects(recoverOn(disk, { seed: 2 }), {
    code: 'STORAGE_FAILED',
    message: /^cannot recover \/data\/log\/segment-0+1\.log: EIO: i\/o error, read\. The disk has failed: /,
  })
})

test(
  'a directory below /proc, where none can be created, is refused without an endless loop',
  { skip: !onLinux },
  async () => {
    dir = '/proc/concord/data'
    const message = /storage\.dir \/proc\/concord\/data: cannot create the directory: ENOENT/
    await assert.rejects(open(), { code: 'STORAGE_FAILED', outcome: 'not-applied', message })
  },
)

test('a dangling symbolic link is reported as one, at the end of the path and in its middle', async () => {
  const link = join(base, 'link')
  symlinkSync(join(base, 'nothing'), link)
  for (const place of [link, join(link, 'data')]) {
    dir = place
    const message = `storage.dir ${dir}: ${link} is a symbolic link to a path that does not exist`
    await assert.rejects(open(), { code: 'STORAGE_FAILED', outcome: 'not-applied', message })
  }
})

test('foreign files are refused, except hidden ones and lost+found', async () => {
  mkdirSync(join(dir, 'lost+found'), { recursive: true, mode: 0o700 })
  chmodSync(dir, 0o700)
  writeFileSync(join(dir, '.keep'), '')
  writeFileSync(join(dir, 'package.json'), '{}')
  const message =
    /storage\.dir .*data holds package\.json and no identity\.json: found files of another program/
  await assert.rejects(open(), { code: 'INVALID_OPTION', message })
  assert.deepEqual(readdirSync(dir).sort(), ['.keep', 'lost+found', 'package.json'])
  rmSync(join(dir, 'package.json'))
  const storage = await open()
  await storage.log.recover(0)
  await storage.close(true)
  // A directory with an identity may contain other files.
  writeFileSync(join(dir, 'notes.txt'), '')
  const again = await open()
  await again.log.recover(0)
  await again.close(true)
})
