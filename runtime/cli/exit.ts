/** How the process of a command ends: with 0 only after its verb has finished and its output is written whole. */
import fs, { writeFileSync } from 'node:fs'
import { Duplex, type Writable } from 'node:stream'
import { syncDescriptor } from '../../engine/helpers/durable-files.ts'
import { EXIT } from './failure.ts'

/** How long the process may go on after its verb. */
const LINGER_MS = 200

let exitsWithPipe = false
/** Whether output has gone to a file or a device. */
let hasFileOutput = false
let waitsForWork = false

/** Runs the command of this process. Reports an end of the process before that of `command`, and output that is lost. */
export async function guardExit(command: () => Promise<number>): Promise<number> {
  completeShortWrites(process.stdout)
  process.stdout.on('error', onOutputError)
  process.stderr.on('error', () => undefined)
  process.on('exit', onEarlyExit)
  try {
    const exitCode = await command()
    await syncOutput().catch((error: unknown) => process.stdout.emit('error', error))
    return exitCode
  } finally {
    process.off('exit', onEarlyExit)
  }
}

/**
 * From now on a closed pipe ends the process quietly, as in `concord watch | head`. For verbs whose only work is their output.
 * Other verbs finish, and keep their exit code.
 */
export function exitWhenPipeCloses(): void {
  exitsWithPipe = true
}

/** Undoes `guardExit` for a node, which keeps running when its output is lost, and ends the process by itself. */
export function unguardExit(): void {
  process.stdout.off('error', onOutputError).on('error', () => undefined)
  process.off('exit', onEarlyExit)
}

/** Resolves when the readers have taken all output, or are gone. */
export async function outputFlushed(): Promise<void> {
  for (const stream of [process.stdout, process.stderr])
    if (stream.writableLength > 0) await new Promise((resolve) => void stream.write('', resolve))
}

/** Turns `exitSoon` off, for a verb that may leave work behind on purpose. */
export function waitForRemainingWork(): void {
  waitsForWork = true
}

/** Ends the process although code of the config has left a timer or a connection open. */
export async function exitSoon(): Promise<void> {
  if (waitsForWork) return
  await outputFlushed()
  setTimeout(() => process.exit(), LINGER_MS).unref()
}

/**
 * Makes each write to a file complete, or fail. Node.js ignores that a file has taken only part of a write, as on a full
 * volume; writing the rest raises the error.
 */
function completeShortWrites(stdout: Writable & { readonly fd: number }): void {
  // Pipes and terminals need no such help.
  if (stdout instanceof Duplex) return
  // oxlint-disable-next-line no-underscore-dangle -- the name is that of Node.js
  stdout._write = (chunk: Buffer, _, done) => {
    try {
      writeFileSync(stdout.fd, chunk)
      hasFileOutput = true
    } catch (error) {
      return done(error as Error)
    }
    done()
  }
}

/** Syncs output that was redirected to a file, which may be the only copy of an export or a token. */
async function syncOutput(): Promise<void> {
  const { fd } = process.stdout
  if (hasFileOutput && fs.fstatSync(fd).isFile()) await syncDescriptor(fd, fs)
}

function onOutputError({ code, message }: NodeJS.ErrnoException): void {
  if (code !== 'EPIPE') {
    process.stderr.write(
      `OUTPUT_FAILED: the output is incomplete: ${message}. Any changes that the verb has made remain\n`,
    )
    process.exit(EXIT.unexpected)
  }
  if (exitsWithPipe) process.off('exit', onEarlyExit).exit()
}

function onEarlyExit(code: number): void {
  if (code !== EXIT.ok) return
  process.exitCode = EXIT.unexpected
  process.stderr.write(
    'UNFINISHED: the process ended before the verb had finished: code has called process.exit(), or awaited something that does not keep the process alive. Try: check what the verb has done, and run it again\n',
  )
}
