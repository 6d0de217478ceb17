// Runs Windows programs under Wine, in a prefix of its own: one Windows machine, with its drive C: and its processes.

import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readFileSync,
  readSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { forwardingDll } from './forwarding-dll.ts'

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

export class Wine {
  /** The folder that Windows programs see as C:\. */
  readonly drive: string
  readonly #folder: string
  readonly #loader: string = process.env['WINE'] ?? 'wine'
  readonly #server: string
  readonly #env: NodeJS.ProcessEnv
  #runs = 0

  /** @param folder gets all files of Wine. The caller removes it after `stop()`. */
  constructor(folder: string) {
    this.#folder = folder
    this.drive = join(folder, 'prefix/drive_c')
    const beside = join(dirname(this.#loader), 'wineserver')
    this.#server = process.env['WINESERVER'] ?? (existsSync(beside) ? beside : 'wineserver')
    // Windows programs would take these for their own, and they name files of Linux or describe its npm.
    const foreign = /^(?:NODE(?:_|$)|npm_|GATE_TIMES_FILE$|(?:WAYLAND_)?DISPLAY$|WINEARCH$|XDG_RUNTIME_DIR$)/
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

  /** Such as `wine-8.0`. Throws, and says what to install, if Wine does not run. */
  version(): string {
    const { status, stdout } = spawnSync(this.#loader, ['--version'], { env: this.#env, encoding: 'utf8' })
    if (status === 0) return stdout.trim().split(' ')[0]!
    throw new Error(
      `cannot run "${this.#loader} --version". Install Wine for 64-bit programs, on Debian with\n` +
        '  sudo apt-get install --no-install-recommends wine wine64\n' +
        'or set WINE to the path of its program "wine".',
    )
  }

  /** Creates the prefix, and starts Wine's server and services. They run until `stop()`. */
  async start(): Promise<void> {
    mkdirSync(this.drive, { recursive: true })
    const server = spawn(this.#server, ['--persistent'], { env: this.#env, stdio: 'ignore' })
    await once(server, 'exit')
    // A new prefix of Wine 8 reports Windows 7, on which Node.js refuses to start.
    const { code, output } = await this.run('winecfg', ['-v', 'win10'], { cwd: this.drive })
    if (code !== 0) throw new Error(`Wine could not create its prefix:\n${output}`)
    this.#addRandomBytes()
  }

  /**
   * Programs in Go and Rust, such as tsc and esbuild, get random bytes from `ProcessPrng`. Wine 8.0 lacks it, but has an
   * older function with the same parameters.
   */
  #addRandomBytes(): void {
    const library = 'bcryptprimitives.dll'
    const file = join(this.drive, 'windows/system32', library)
    if (!existsSync(file))
      writeFileSync(file, forwardingDll(library, 'ProcessPrng', 'advapi32.SystemFunction036'))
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
