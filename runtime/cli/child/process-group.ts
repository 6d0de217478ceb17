/**
 * Runs a user's command so that the processes that it starts do not stay behind when the command or `concord` ends.
 * This matters, for example, for a command that may run only while `concord` holds a lock.
 *
 * On Unix, the command leads a new process group, whose ID is the command's pid. Its descendants join that group, so
 * one signal reaches them all, except any that start a group of their own, as daemons do. When the command exits, or
 * `stop` is called, the group gets SIGTERM. Whatever is left after a grace period gets SIGKILL.
 *
 * If this process is killed, it cannot send these signals. So it first starts a "watchdog", a small shell script that
 * reads a pipe from this process. If the pipe closes unexpectedly, the watchdog kills the group.
 *
 * Windows has no process groups. There, `kill` and `stop` end a running command and its descendants at once, and
 * `CommandRun` starts a guard program that does the watchdog's job.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { sleep } from '../../../core/base/time.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { CommandRun } from './command-run.ts'

const HAS_GROUPS = process.platform !== 'win32'
const POLL_MS = 10

/**
 * The watchdog's script. The first line on its stdin is the ID of the group. A second line says that the group has
 * ended. If stdin ends without the second line, this process has died, and the script kills the group.
 */
const WATCHDOG = 'read -r group || exit; read -r ended || kill -s KILL -- "-$group"'

export class ProcessGroup {
  /** The exit code of the command, once the whole group has ended. Rejects when the command cannot be started. */
  readonly ended: Promise<number>
  readonly #run: CommandRun
  readonly #graceMs: number
  #stopped: Promise<void> | undefined
  /** Set when the group must get no more signals. Once it has ended, the system may give its ID to another group. */
  #isGone = false

  /** @param graceMs the time between SIGTERM and SIGKILL. */
  constructor(command: readonly string[], env: Readonly<NodeJS.ProcessEnv>, graceMs: number) {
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

  /** Waits for the command to exit, stops what is left of its group, and then lets the watchdog exit. */
  async #waitForEnd(watchdog: ChildProcess | undefined): Promise<number> {
    try {
      return await this.#run.ended
    } finally {
      // On Windows, descendants are found through their living parent, so nothing can be stopped after its exit.
      this.#isGone ||= !HAS_GROUPS
      await this.stop()
      watchdog?.stdin?.end(this.#run.pid === undefined ? '' : '\n')
    }
  }

  /**
   * Sends a signal to the group, and returns whether the group still had a process to receive it. The signal 0 only
   * tests for that. On Windows, every signal kills the command and its descendants, and the result is false.
   */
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

  /**
   * Ends the group with SIGTERM, and if necessary with SIGKILL. Resolves when none of its processes can run any more.
   */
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
    // Do not wait for the group to disappear after SIGKILL. In a container without an init process, nobody collects the
    // dead processes (zombies), so they would stay in the group for ever.
    if (isAlive) this.kill('SIGKILL')
    this.#isGone = true
  }
}

/** Starts the watchdog in its own session, so that a signal to this process's group does not end the watchdog too. */
function startWatchdog(): ChildProcess {
  const watchdog = spawn('/bin/sh', ['-c', WATCHDOG], { detached: true, stdio: ['pipe', 'ignore', 'ignore'] })
  // Ignore errors, so that the command still runs, without a watchdog, in a container image that has no shell.
  watchdog.on('error', () => undefined)
  watchdog.stdin?.on('error', () => undefined)
  return watchdog
}
