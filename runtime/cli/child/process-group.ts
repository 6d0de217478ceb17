/** A command with its descendants, which do not outlive it, nor this process. */
import { type ChildProcess, spawn } from 'node:child_process'
import { sleep } from '../../../core/base/time.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { CommandRun } from './command-run.ts'

const HAS_GROUPS = process.platform !== 'win32'
const POLL_MS = 10

/** Reads the ID of the group, and kills the group if stdin ends without a second line: this process has died. */
const WATCHDOG = 'read -r group || exit; read -r ended || kill -s KILL -- "-$group"'

export class ProcessGroup {
  /** The exit code of the command, once the whole group has ended. Rejects when the command cannot be started. */
  readonly ended: Promise<number>
  readonly #run: CommandRun
  readonly #graceMs: number
  #stopped: Promise<void> | undefined
  /** Once the group is gone, its ID may be given to another one. */
  #isGone = false

  /** @param graceMs the time between SIGTERM and SIGKILL. */
  constructor(command: readonly string[], env: Readonly<Record<string, string>>, graceMs: number) {
    this.#graceMs = graceMs
    const watchdog = HAS_GROUPS ? startWatchdog() : undefined
    try {
      this.#run = new CommandRun(command, { env, isGroup: true })
    } catch (error) {
      watchdog?.stdin?.end()
      throw error
    }
    const { pid } = this.#run
    if (pid !== undefined) watchdog?.stdin?.write(`${pid}\n`)
    this.ended = this.#waitForEnd(watchdog)
  }

  async #waitForEnd(watchdog: ChildProcess | undefined): Promise<number> {
    try {
      return await this.#run.ended
    } finally {
      this.#isGone ||= !HAS_GROUPS
      await this.stop()
      watchdog?.stdin?.end(this.#run.pid === undefined ? '' : '\n')
    }
  }

  /** Returns whether the group still has a process. */
  kill(signal: NodeJS.Signals | 0): boolean {
    const { pid } = this.#run
    if (pid === undefined || this.#isGone) return false
    if (!HAS_GROUPS) {
      this.#run.kill('SIGKILL')
      return false
    }
    try {
      return process.kill(-pid, signal)
    } catch {
      this.#isGone = true
      return false
    }
  }

  /** Resolves when no process of the group can run any more. */
  stop(): Promise<void> {
    return (this.#stopped ??= this.#stop())
  }

  async #stop(): Promise<void> {
    const { clock } = systemPorts
    const killAtMs = clock.monotonicMs() + this.#graceMs
    let isAlive = this.kill('SIGTERM')
    while (isAlive && clock.monotonicMs() < killAtMs) {
      await sleep(clock, Math.min(POLL_MS, killAtMs - clock.monotonicMs()), { keepAlive: true })
      isAlive = this.kill(0)
    }
    // No wait follows: zombies stay in the group for ever in a container without an init process.
    if (isAlive) this.kill('SIGKILL')
    this.#isGone = true
  }
}

/** In a session of its own, so that a signal for the group of this process does not end it. */
function startWatchdog(): ChildProcess {
  const watchdog = spawn('/bin/sh', ['-c', WATCHDOG], { detached: true, stdio: ['pipe', 'ignore', 'ignore'] })
  // An image without a shell still runs the command.
  watchdog.on('error', () => undefined)
  watchdog.stdin?.on('error', () => undefined)
  return watchdog
}
