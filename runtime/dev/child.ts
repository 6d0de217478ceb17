/**
 * The process of one node of `concord dev`: starts it, sends it its config, and receives its messages. It
 * does not outlive this process: it ends when the channel between the two closes.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import type { Writable } from 'node:stream'
import { type DevNode, type FromNode, PAUSE_FD, type ToNode } from './messages.ts'

export interface ChildEvents {
  onMessage(message: FromNode): void
  /** Its exit code, or the signal that ended it. */
  onExit(codeOrSignal: number | NodeJS.Signals): void
}

export class Child {
  readonly #process: ChildProcess
  readonly ended: Promise<void>
  isPaused = false

  /** @param module The file that runs the node; the output of the node and its plugins goes to `log`, which is overwritten. */
  constructor(module: string, node: DevNode, log: string, events: ChildEvents) {
    const out = openSync(log, 'w', 0o600)
    this.#process = fork(module, [], { stdio: ['ignore', out, out, 'ipc', 'pipe'] })
    closeSync(out)
    this.#process.on('message', (message) => events.onMessage(message as FromNode))
    this.ended = new Promise((resolve) => {
      const end = (codeOrSignal: number | NodeJS.Signals): void => {
        this.#process.removeAllListeners('exit')
        resolve()
        events.onExit(codeOrSignal)
      }
      this.#process.once('exit', (code, signal) => end(code ?? signal ?? 1))
      // The process could not be started.
      this.#process.on('error', () => {
        if (this.pid === undefined) end(1)
      })
    })
    this.#pipe.on('error', () => undefined)
    this.send({ kind: 'start', node })
  }

  get pid(): number | undefined {
    return this.#process.pid
  }

  get #pipe(): Writable {
    return this.#process.stdio[PAUSE_FD] as Writable
  }

  /** A message that cannot be sent any more is dropped. */
  send(message: ToNode): void {
    if (this.#process.connected) this.#process.send(message, () => undefined)
  }

  pause(): void {
    if (this.isPaused) return
    this.isPaused = true
    this.send({ kind: 'pause' })
  }

  resume(): void {
    if (!this.isPaused) return
    this.isPaused = false
    this.#pipe.write('c')
  }

  kill(): void {
    this.#process.kill('SIGKILL')
  }
}
