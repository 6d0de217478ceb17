/**
 * A server program with its temporary directory. PostgreSQL and PgBouncer refuse to run as root, so under root their
 * processes and files belong to the user `nobody`.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, existsSync, globSync, mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import { NOBODY } from '../unprivileged.ts'
import { until } from '../until.ts'

const MAX_LOG_LENGTH = 1_000_000
/**
 * Reads the current pid of the server, line by line. Its input ends when the daemon is closed or this process dies, even
 * by SIGKILL; it then ends the server and removes the directory.
 */
const CLEANUP = `
while read -r line; do pid=$line; done
if [ -n "$pid" ] && kill -s "$2" "$pid"; then sleep 2; fi
rm -rf "$1"`

/**
 * The path of a program. Debian keeps these outside the PATH; of several versions of PostgreSQL the newest is used, unless
 * the variable POSTGRES_BIN names the directory of another.
 */
export function locate(program: string): string {
  const chosen = process.env['POSTGRES_BIN']
  if (chosen && program !== 'pgbouncer') return join(chosen, program)
  const versions = globSync('/usr/lib/postgresql/*/bin').sort((a, b) =>
    b.localeCompare(a, 'en', { numeric: true }),
  )
  const dirs = [...versions, ...(process.env['PATH'] ?? '').split(delimiter), '/usr/sbin']
  const found = dirs.map((dir) => join(dir, program)).find((path) => existsSync(path))
  if (found !== undefined) return found
  throw new Error(`${program} is not installed: on Debian, run "apt-get install postgresql pgbouncer"`)
}

export class Daemon {
  readonly dir = mkdtempSync(join(tmpdir(), 'concord-postgres-'))
  readonly #user = process.geteuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : undefined
  /** Without the caller's environment, whose `PG*` variables could name another server. */
  readonly #options = { ...this.#user, cwd: this.dir, env: { PATH: process.env['PATH'], LC_ALL: 'C' } }
  readonly #killSignal: NodeJS.Signals
  readonly #cleanup: ChildProcess
  readonly #cleaned: Promise<unknown>
  #child: ChildProcess | undefined
  #log = ''

  /** @param killSignal ends the server at once, with all its processes. */
  constructor(killSignal: NodeJS.Signals) {
    this.#killSignal = killSignal
    this.#own(this.dir)
    this.#cleanup = spawn('sh', ['-c', CLEANUP, 'sh', this.dir, killSignal.slice('SIG'.length)], {
      stdio: ['pipe', 'ignore', 'ignore'],
      // Ctrl-C must not reach it.
      detached: true,
    })
    this.#cleanup.stdin!.on('error', () => undefined)
    this.#cleaned = once(this.#cleanup, 'exit')
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }

  /** The end of the output of all runs. */
  get log(): string {
    return this.#log
  }

  /** Writes a file that only the server can read, and returns its path. */
  write(name: string, text: string): string {
    const path = join(this.dir, name)
    writeFileSync(path, text, { mode: 0o600 })
    this.#own(path)
    return path
  }

  /** Runs a tool in the directory, as the server's user. */
  async run(program: string, args: readonly string[]): Promise<void> {
    await promisify(execFile)(locate(program), args, this.#options)
  }

  /** Resolves once `probe` has resolved. Rejects with the output if the server ends before. */
  async start(program: string, args: readonly string[], probe: () => Promise<unknown>): Promise<void> {
    if (this.#child !== undefined) return
    const child = spawn(locate(program), args, { ...this.#options, stdio: ['ignore', 'pipe', 'pipe'] })
    this.#child = child
    this.#cleanup.stdin!.write(`${child.pid}\n`)
    for (const output of [child.stdout, child.stderr])
      output.on('data', (text) => (this.#log = (this.#log + String(text)).slice(-MAX_LOG_LENGTH)))
    child.once('close', () => {
      this.#child = undefined
      this.#cleanup.stdin!.write('\n')
    })
    await until(`${program} accepts connections`, () => {
      if (this.#child !== child) throw new Error(`${program} has ended:\n${this.#log.slice(-4000)}`)
      return probe().then(
        () => true,
        () => false,
      )
    })
  }

  /** Resolves when all processes of the server have ended. */
  async stop(signal: NodeJS.Signals = this.#killSignal): Promise<void> {
    if (this.#child === undefined) return
    const closed = once(this.#child, 'close')
    this.#child.kill(signal)
    await closed
  }

  async close(): Promise<void> {
    await this.stop()
    this.#cleanup.stdin!.end()
    await this.#cleaned
  }

  #own(path: string): void {
    if (this.#user !== undefined) chownSync(path, this.#user.uid, this.#user.gid)
  }
}
