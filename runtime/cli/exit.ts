/**
 * Makes the exit code of `concord` trustworthy. A script that runs `concord export > file` takes the code 0 to mean
 * that the verb (the subcommand) has finished, and that its output is complete. Node.js alone does not ensure that:
 * - It exits with 0 if a config or a plugin calls `process.exit()`, or awaits a promise that nothing will settle.
 * - It does not notice if a file takes only part of a write to stdout, as on a full disk.
 *
 * `guardExit` turns both cases into a message and a failing exit code. `exitSoon` solves the opposite problem, in which
 * the verb has finished but something keeps the process alive.
 */
import fs, { writeFileSync } from 'node:fs'
import { Duplex, type Writable } from 'node:stream'
import { syncDescriptor } from '../../engine/helpers/durable-files.ts'
import { EXIT } from './failure.ts'

/** How long `exitSoon` gives the process to end by itself. */
const LINGER_MS = 200

let exitsWithPipe = false
/** Whether output has gone to a file or a device. */
let hasFileOutput = false
let waitsForWork = false

/**
 * Runs `command` and returns its exit code. If the process is about to exit with 0 before `command` has finished, or if
 * stdout cannot be written, this prints an error and makes the process fail. A closed pipe does not count as failure.
 */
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
 * Makes the process end quietly when the reader of its stdout closes the pipe, as in `concord watch | head`. This is
 * for verbs whose only work is their output. Other verbs run to their end, and keep their exit code.
 */
export function exitWhenPipeCloses(): void {
  exitsWithPipe = true
}

/**
 * Removes the checks of `guardExit`, for `concord start`. A node must keep running even if its output is lost, and it
 * ends the process by itself.
 */
export function unguardExit(): void {
  process.stdout.off('error', onOutputError).on('error', () => undefined)
  process.off('exit', onEarlyExit)
}

/** Resolves when everything that was written to stdout and stderr has left the process, or has failed to. */
export async function outputFlushed(): Promise<void> {
  for (const stream of [process.stdout, process.stderr])
    if (stream.writableLength > 0) await new Promise((resolve) => void stream.write('', resolve))
}

/** Turns `exitSoon` off, for a verb from a plugin that is not built in. Its work may go on after it has returned. */
export function waitForRemainingWork(): void {
  waitsForWork = true
}

/**
 * Ends the process shortly after its output is flushed, even if the config's code has left a timer or a connection
 * open. The timer here is unref'd, so it does not delay a process that can end by itself.
 */
export async function exitSoon(): Promise<void> {
  if (waitsForWork) return
  await outputFlushed()
  setTimeout(() => process.exit(), LINGER_MS).unref()
}

/**
 * Makes each write to stdout either complete or fail, if stdout is a file. A nearly full disk may take only part of a
 * write, and Node.js ignores that. `writeFileSync` goes on to write the rest, which raises the disk's error.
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

/** If stdout is a file, forces it to disk, because it may be the only copy of an export or a token. */
async function syncOutput(): Promise<void> {
  const { fd } = process.stdout
  if (hasFileOutput && fs.fstatSync(fd).isFile()) await syncDescriptor(fd, fs)
}

/** Handles a failed write to stdout. `EPIPE` means that the reader has closed the pipe. Any other error is fatal. */
function onOutputError({ code, message }: NodeJS.ErrnoException): void {
  if (code !== 'EPIPE') {
    process.stderr.write(
      `OUTPUT_FAILED: the output is incomplete: ${message}. Any changes that the verb has made remain\n`,
    )
    process.exit(EXIT.unexpected)
  }
  if (exitsWithPipe) process.off('exit', onEarlyExit).exit()
}

/** Runs if the process exits while the verb is still running. Replaces the exit code 0 with a failure. */
function onEarlyExit(code: number): void {
  if (code !== EXIT.ok) return
  process.exitCode = EXIT.unexpected
  process.stderr.write(
    'UNFINISHED: the process ended before the verb had finished: code has called process.exit(), or awaited something that does not keep the process alive. Try: check what the verb has done, and run it again\n',
  )
}
