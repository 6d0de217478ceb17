// Runs Windows programs under Wine, in a prefix of its own: one Windows machine, with its drive C: and its processes.

import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, readSync, rmSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'

/** Node.js needs placeholders of `VirtualAlloc2`, which Wine 8 lacks. */
const OLDEST_WINE = 10
const POLL_MS = 100

export interface RunOptions {
  /** A folder below `Wine.drive`. */
  readonly cwd: string
  readonly env?: Readonly<Record<string, string>>
  /** Gets stdout and stderr as they come. */
  readonly onOutput?: (bytes: Buffer) => void
}

export interface Ran {
  readonly code: number
  /** Stdout and stderr. */
  readonly output: string
}

/** The major version of Wine, or 0 if its program `loader` does not run. */
export function versionOf(loader: string): number {
  const { status, stdout } = spawnSync(loader, ['--version'], { encoding: 'utf8' })
  return status === 0 ? Number(/^wine-(\d+)/.exec(stdout)?.[1] ?? 0) : 0
}

/** The program that WINE names, or else `wine` on the PATH. Returns nothing if both are missing or too old. */
export function installedWine(): string | undefined {
  return [process.env['WINE'], 'wine'].find((loader) => loader && versionOf(loader) >= OLDEST_WINE)
}

export class Wine {
  /** The folder that Windows programs see as C:\. */
  readonly drive: string
  readonly #folder: string
  readonly #loader: string
  readonly #env: NodeJS.ProcessEnv
  #runs = 0

  /**
   * @param folder gets all files of Wine. The caller removes it after `stop()`.
   * @param loader the program `wine`. It need not exist before `start()`.
   */
  constructor(folder: string, loader: string) {
    this.#folder = folder
    this.#loader = loader
    this.drive = join(folder, 'prefix/drive_c')
    // Windows programs would take these for their own, and they name files of Linux or describe its npm.
    const foreign =
      /^(?:NODE(?:_|$)|npm_|GATE_TIMES_FILE$|(?:WAYLAND_)?DISPLAY$|WINE(?:ARCH|LOADER|SERVER)$|XDG_RUNTIME_DIR$)/
    this.#env = {
      ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !foreign.test(name))),
      WINEPREFIX: join(folder, 'prefix'),
      WINEDEBUG: process.env['WINEDEBUG'] ?? '-all',
      // No offer to download .NET and a browser, no menu entries on the desktop, and no debugger that waits after a crash.
      WINEDLLOVERRIDES: 'mscoree=;mshtml=;winemenubuilder.exe=;winedbg.exe=',
      // The encoding of file names.
      LC_ALL: 'C.UTF-8',
      // Debian's Wine 10 aborts if it is set.
      TMPDIR: undefined,
    }
  }

  get #server(): string {
    const { WINE: namedLoader, WINESERVER: namedServer } = process.env
    if (namedServer !== undefined && namedLoader === this.#loader) return namedServer
    const beside = join(dirname(this.#loader), 'wineserver')
    return existsSync(beside) ? beside : 'wineserver'
  }

  /** Creates the prefix, and starts Wine's server and services. They run until `stop()`. */
  async start(): Promise<void> {
    mkdirSync(this.drive, { recursive: true })
    const server = spawn(this.#server, ['--persistent'], { env: this.#env, stdio: 'ignore' })
    await once(server, 'exit')
    const { code, output } = await this.run('wineboot', [], { cwd: this.drive })
    if (code !== 0) throw new Error(`Wine could not create its prefix:\n${output}`)
  }

  /** Ends all processes of this prefix, and no others. */
  stop(): void {
    for (const option of ['--kill', '--wait']) spawnSync(this.#server, [option], { env: this.#env })
    // Debian's Wine names in this file the folder that it has made in /tmp for the socket of its server.
    const note = join(this.#folder, 'prefix/wineserver')
    const [name] = (existsSync(note) && /wine-\w{6}/.exec(readFileSync(note, 'utf8'))) || []
    if (name !== undefined) rmSync(join('/tmp', name), { recursive: true, force: true })
  }

  /** The path by which Windows programs reach a file below `drive`. */
  pathOf(file: string): string {
    return `C:\\${relative(this.drive, file).replaceAll('/', '\\')}`
  }

  /** Runs a program to its end. Its output passes through a file, because node.exe cannot use a pipe of Linux. */
  async run(program: string, args: readonly string[], { cwd, env, onOutput }: RunOptions): Promise<Ran> {
    const file = join(this.#folder, `output-${this.#runs++}`)
    const writer = openSync(file, 'a')
    const reader = openSync(file, 'r')
    rmSync(file)
    const chunks: Buffer[] = []
    const readOn = (): void => {
      for (;;) {
        const chunk = Buffer.allocUnsafe(16 * 1024)
        const length = readSync(reader, chunk)
        if (length === 0) return
        chunks.push(chunk.subarray(0, length))
        onOutput?.(chunks.at(-1)!)
      }
    }
    const timer = setInterval(readOn, POLL_MS)
    try {
      const child = spawn(this.#loader, [program, ...args], {
        cwd,
        env: { ...this.#env, ...env },
        stdio: ['ignore', writer, writer],
      })
      const [code] = (await once(child, 'exit')) as [number | null]
      readOn()
      return { code: code ?? 1, output: Buffer.concat(chunks).toString() }
    } finally {
      clearInterval(timer)
      closeSync(writer)
      closeSync(reader)
    }
  }
}
